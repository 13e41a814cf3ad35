# Follows the header of embedded-compose.yaml, whose blocks are the scripts in deploy/. Docker's client talks to podman.
start_podman
podman build --quiet --layers=false -t localhost/app app
cd deploy
inside() { docker compose exec -T "$1" paxoskv "${@:2}"; }  # a service, and a command

source found.sh
source roll.sh
source use.sh
eventually finds_three_nodes inside app-0 doctor
echo "ok  three replicas are founded and deployed, and commands in a container need no flags"
source ca.sh
scrape

docker compose kill app-0
eventually prints hello inside app-1 get greeting
docker compose down
touch down
docker compose up --wait
eventually prints hello inside app-0 get greeting
echo "ok  a write survives the kill of a replica, and down and up"

eventually has_backup_since down
source copy.sh
cp "$(find backups -name '20*.db' | sort | tail -1)" monday.db
inside app-0 --timeout 60 put greeting later
docker compose down
podman volume rm deploy_app-0 deploy_app-1
source restore.sh
eventually prints hello inside app-2 get greeting
echo "ok  a backup of the service is restored on two new volumes and an old one"

sed -i 's/,app-1:7[34]01,app-2:7[34]01//' embedded-compose.yaml
source shrink.sh
inside app-0 --timeout 60 put greeting alone
echo "ok  three replicas shrink to one, which takes writes"

docker compose down --volumes
has_backup_since down
echo "ok  the backups outlast down --volumes"

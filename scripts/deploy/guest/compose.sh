# Follows the header of compose.yaml, whose blocks are the scripts in deploy/.
start_podman
cd deploy
inside() { podman compose exec -T "$1" paxoskv "${@:2}"; }  # a service, and a command

source found.sh
source start.sh
source use.sh
eventually finds_three_nodes inside node1 doctor
echo "ok  three nodes serve, and commands need no flags on the host or in a container"
scrape

podman compose kill node1
eventually prints hello inside node2 get greeting
podman compose down
touch down
source start.sh
eventually prints hello inside node1 get greeting
echo "ok  a write survives the kill of a node, and down and up"

eventually has_backup_since down
source copy.sh
cp "$(find backups -name '20*.db' | sort | tail -1)" monday.db
paxoskv --timeout 60 put greeting later
source restore.sh
eventually prints hello inside node3 get greeting
echo "ok  a backup of the service is restored on new volumes"

mkdir unpacked
tar -xf backups/node2-*.tar -C unpacked
paxoskv recover unpacked rescued.db
grep -q later rescued.db
echo "ok  a volume that the restore has saved holds the write that followed the backup"

podman compose down --volumes
has_backup_since down
echo "ok  the backups outlast down --volumes"

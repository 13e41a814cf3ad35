# Three replicas of an application that embeds its nodes, in containers on one machine. The image is yours. Here it holds
# embedded-app.py as app.py, and paxoskv with the extra `certs`. Its user must own /data. If it is built on the image of
# paxoskv, reset the entry point with `ENTRYPOINT []`.
#
# Found the cluster, once only. The name of the backups' volume begins with that of the Compose project:
#   export COMPOSE_FILE=embedded-compose.yaml
#   docker volume create "${PWD##*/}_app-backups"
#   echo PAXOSKV_SECRET=$(openssl rand -hex 32) >> .env
#   CLUSTER_STATE=new docker compose up --wait
#
# Deploy one replica at a time. Do that now too, so that a replica with an empty volume never founds a second cluster:
#   for n in 0 1 2; do docker compose up --wait app-$n || break; done
#
# To shrink, take the surplus replicas out of MEMBERS and PAXOSKV_ENDPOINTS, but keep their services. Deploy that list
# to each replica that stays, remove the others from the cluster, and only then stop them. This leaves only app-0:
#   docker compose up --wait app-0 &&
#   docker compose exec -T app-0 sh -ec 'members=$(paxoskv member list)
#     for node in $(echo "$members" | grep -wF -e app-1:7401 -e app-2:7401 | cut -d " " -f 1); do
#       paxoskv member remove $node || failed=1
#     done; test -z "$failed"' &&
#   docker compose stop app-1 app-2
# If that fails, as it can while one of them is down, repeat it. Then delete their services from this file, and run
# `docker compose up --wait --remove-orphans`. A later restore must name only the replicas that are left.
#
# Commands in a container need no flags:
#   docker compose exec app-0 paxoskv put greeting hello
#
# The service `backup` saves a backup when it starts and then every day, and keeps those of 14 days. `down --volumes`
# leaves them alone. They share this machine's disk with the nodes, so plan 10 GiB: 15 times the data for the backups,
# and 5 times the data plus 200 MiB for each node. Copy them to another machine:
#   mkdir -p -m 700 backups && docker compose cp backup:/data/. backups
#
# Restore the backup monday.db. Any old data stays on the volumes, as /data/old-TIME:
#   docker compose down
#   token=$(openssl rand -hex 16)
#   for n in 0 1 2; do
#     docker compose run --rm -T app-$n sh -ec "test ! -e /data/node || mv /data/node /data/old-$(date +%s)
#       paxoskv restore - --dir /data/node --node $((n + 1)) --cluster-token $token \
#         --cluster 1=app-0:7401,2=app-1:7401,3=app-2:7401" < monday.db
#   done
#   docker compose up --wait
#
# Prometheus on the host needs the CA that follows from the secret. This command writes it to certs/ca.pem:
#   (set -a && . ./.env && paxoskv certs init --from-secret)
# Install that file as the ca_file of this job:
#   scrape_configs:
#     - job_name: paxoskv
#       scheme: https
#       tls_config: {ca_file: /etc/prometheus/paxoskv-ca.pem}
#       static_configs: [{targets: ["127.0.0.1:7501", "127.0.0.1:7502", "127.0.0.1:7503"]}]

x-replica: &replica
  image: localhost/app    # never pulled from a public registry
  pull_policy: never
  command: [uvicorn, "app:app", --timeout-graceful-shutdown, "10", --host, 0.0.0.0, --port, "8000"]
  restart: unless-stopped
  mem_limit: 1g
  # uvicorn waits up to 10 s for open requests. The replica then waits up to 25 s while the quorum needs it.
  stop_grace_period: 40s
  healthcheck:
    test: [CMD-SHELL, "python3 -c 'import urllib.request as u; u.urlopen(\"http://127.0.0.1:8000/ready\", timeout=3)'"]
    interval: 5s
    start_period: 300s

x-client: &client
  PAXOSKV_ENDPOINTS: app-0:7301,app-1:7301,app-2:7301
  PAXOSKV_SECRET: ${PAXOSKV_SECRET:?see the head of this file}

x-settings: &settings
  <<: *client
  DATA: /data/node
  MEMBERS: app-0:7401,app-1:7401,app-2:7401
  CLUSTER_STATE: ${CLUSTER_STATE:-existing}
  LISTEN_HTTP: 0.0.0.0:7501

# Do not add depends_on between the replicas, because none is healthy without the others.
services:
  app-0:
    <<: *replica
    environment:
      <<: *settings
      ME: app-0:7401
    ports: ["127.0.0.1:8000:8000", "127.0.0.1:7501:7501"]
    volumes: ["app-0:/data"]
  app-1:
    <<: *replica
    environment:
      <<: *settings
      ME: app-1:7401
    ports: ["127.0.0.1:8001:8000", "127.0.0.1:7502:7501"]
    volumes: ["app-1:/data"]
  app-2:
    <<: *replica
    environment:
      <<: *settings
      ME: app-2:7401
    ports: ["127.0.0.1:8002:8000", "127.0.0.1:7503:7501"]
    volumes: ["app-2:/data"]
  backup:
    image: localhost/app
    pull_policy: never
    restart: unless-stopped
    init: true
    entrypoint: [sh, -c]
    command:
      - |
        while true; do
          until paxoskv backup --timeout 60 --keep-days 14 /data; do sleep 60; done
          sleep 86400
        done
    environment: *client
    volumes: ["app-backups:/data"]

volumes:
  app-backups: {external: true, name: "${COMPOSE_PROJECT_NAME}_app-backups"}
  app-0: {}
  app-1: {}
  app-2: {}

# Three nodes on one machine, to try paxoskv in containers. This setup does not survive the loss of that machine.
# The nodes communicate without TLS on a private network, and are reachable only from this machine. A node that loses
# its volume rejoins automatically, as a new member with a new number.
#
# Build the image in a checkout:
#   podman build -t localhost/paxoskv -f deploy/Containerfile .
#
# Run all other commands in deploy/. Found the cluster, once only. If you wipe the nodes, do all of it again:
#   podman volume inspect deploy_backups >/dev/null 2>&1 || podman volume create deploy_backups
#   echo PAXOSKV_CLUSTER_TOKEN=$(openssl rand -hex 16) >> .env
#   PAXOSKV_BOOTSTRAP=true podman compose up -d --wait
#
# Later starts omit that variable. Do this now too, so that a node with an empty volume never founds a second cluster:
#   podman compose up -d --wait
#
# Commands need no flags, either on the host or in a container:
#   paxoskv put greeting hello
#   podman compose exec node1 paxoskv get greeting
#
# The service `backup` saves a backup when it starts and then every day, and keeps those of 14 days. `down --volumes`
# leaves them alone. They share this machine's disk with the nodes, so plan 10 GiB: 15 times the data for the backups,
# and 5 times the data plus 200 MiB for each node. Copy them to another machine:
#   mkdir -p -m 700 backups && podman compose cp backup:/data/. backups
#
# To restore the backup monday.db, verify it, save the volumes of the nodes, and fill new ones. Keep .env afterward.
# If a volume cannot be saved, the commands stop and delete nothing. To give it up, take it out of the first loop.
# Keep backups/nodeN-TIME.tar until the new cluster works. `paxoskv recover` makes a backup from an unpacked one:
#   (
#     set -e
#     paxoskv inspect monday.db
#     podman compose down
#     now=$(date +%s)
#     mkdir -p -m 700 backups
#     for n in 1 2 3; do
#       podman compose run --rm -T --entrypoint tar node$n cf - -C /data . > backups/node$n-$now.tar
#     done
#     sync
#     podman volume rm --force deploy_node1 deploy_node2 deploy_node3
#     echo PAXOSKV_CLUSTER_TOKEN=$(openssl rand -hex 16) >> .env
#     for n in 1 2 3; do podman compose run --rm -T node$n restore - --node $n < monday.db; done
#     podman compose up -d --wait
#   )
#
# Prometheus on the host scrapes the nodes like this:
#   scrape_configs:
#     - job_name: paxoskv
#       static_configs: [{targets: ["127.0.0.1:7501", "127.0.0.1:7502", "127.0.0.1:7503"]}]

x-node: &node
  image: localhost/paxoskv    # never pulled from a public registry
  pull_policy: never
  restart: unless-stopped
  mem_limit: 1g    # the quota follows it; without a limit, each node would count on all memory of the host
  memswap_limit: 1g
  stop_grace_period: 30s
  healthcheck:
    test: ["CMD-SHELL", "python3 -c 'import urllib.request as u; u.urlopen(\"http://127.0.0.1:7500/livez\", timeout=2)'"]
    interval: 10s
    start_period: 60s

x-client: &client
  PAXOSKV_ENDPOINTS: node1:7300,node2:7300,node3:7300

x-settings: &settings
  <<: *client
  PAXOSKV_DIR: /data
  PAXOSKV_CLUSTER: 1=node1:7400,2=node2:7400,3=node3:7400
  PAXOSKV_CLUSTER_TOKEN: ${PAXOSKV_CLUSTER_TOKEN:-paxoskv}
  PAXOSKV_LISTEN_PEER: 0.0.0.0:7400
  PAXOSKV_LISTEN_CLIENT: 0.0.0.0:7300
  PAXOSKV_LISTEN_HTTP: 0.0.0.0:7500
  PAXOSKV_HTTP_HOSTS: node1,node2,node3
  PAXOSKV_INSECURE: "true"
  PAXOSKV_REJOIN: "true"
  PAXOSKV_BOOTSTRAP: ${PAXOSKV_BOOTSTRAP:-false}

services:
  node1:
    <<: *node
    command: node --node 1
    environment:
      <<: *settings
      PAXOSKV_ADVERTISE_CLIENT: 127.0.0.1:7301
      PAXOSKV_ADVERTISE_HTTP: 127.0.0.1:7501
    ports: ["127.0.0.1:7301:7300", "127.0.0.1:7501:7500"]
    volumes: ["node1:/data"]
  node2:
    <<: *node
    command: node --node 2
    environment:
      <<: *settings
      PAXOSKV_ADVERTISE_CLIENT: 127.0.0.1:7302
      PAXOSKV_ADVERTISE_HTTP: 127.0.0.1:7502
    ports: ["127.0.0.1:7302:7300", "127.0.0.1:7502:7500"]
    volumes: ["node2:/data"]
  node3:
    <<: *node
    command: node --node 3
    environment:
      <<: *settings
      PAXOSKV_ADVERTISE_CLIENT: 127.0.0.1:7303
      PAXOSKV_ADVERTISE_HTTP: 127.0.0.1:7503
    ports: ["127.0.0.1:7303:7300", "127.0.0.1:7503:7500"]
    volumes: ["node3:/data"]
  backup:
    image: localhost/paxoskv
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
    volumes: ["backups:/data"]

volumes:
  backups: {external: true, name: "${COMPOSE_PROJECT_NAME}_backups"}
  node1: {}
  node2: {}
  node3: {}

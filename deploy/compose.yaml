# Three nodes on one machine, to try paxoskv in containers. This setup does not survive the loss of that machine.
#
#   podman build -t localhost/paxoskv -f deploy/Containerfile .
#   PAXOSKV_BOOTSTRAP=true podman compose -f deploy/compose.yaml up -d      the first time
#   podman compose -f deploy/compose.yaml up -d                             afterward
#   paxoskv put greeting hello                                              from the host
#
# The nodes communicate without TLS on a private network, and are reachable only from this machine. A node that loses
# its volume rejoins automatically, as a new member with a new number.

x-node: &node
  image: localhost/paxoskv    # never pulled from a public registry
  pull_policy: never
  restart: on-failure
  mem_limit: 1g    # the quota follows it; without a limit, each node would count on all memory of the host
  memswap_limit: 1g
  stop_grace_period: 30s
  healthcheck:
    test: ["CMD-SHELL", "python3 -c 'import urllib.request as u; u.urlopen(\"http://127.0.0.1:7500/livez\", timeout=2)'"]
    interval: 10s
    start_period: 60s

x-settings: &settings
  PAXOSKV_DIR: /data
  PAXOSKV_CLUSTER: 1=node1:7400,2=node2:7400,3=node3:7400
  PAXOSKV_LISTEN_PEER: 0.0.0.0:7400
  PAXOSKV_LISTEN_CLIENT: 0.0.0.0:7300
  PAXOSKV_LISTEN_HTTP: 0.0.0.0:7500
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

volumes: {node1: {}, node2: {}, node3: {}}

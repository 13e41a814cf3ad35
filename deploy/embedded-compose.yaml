# Three replicas of an application that embeds its nodes, in containers on one machine. The image is yours. Here it holds
# the FastAPI example of `paxoskv docs frameworks`, and paxoskv with the extra `certs`. Its user must own /data.
#
# Found the cluster, once only:
#   echo PAXOSKV_SECRET=$(openssl rand -hex 32) >> .env
#   CLUSTER_STATE=new docker compose -f embedded-compose.yaml up --wait
#
# Deploy one replica at a time. Do that now too, so that a replica with an empty volume never founds a second cluster:
#   for n in 0 1 2; do docker compose -f embedded-compose.yaml up --wait app-$n || break; done

x-replica: &replica
  image: localhost/app    # never pulled from a public registry
  pull_policy: never
  command: [uvicorn, "app:app", --host, 0.0.0.0, --port, "8000"]
  restart: unless-stopped
  mem_limit: 1g
  stop_grace_period: 30s    # a replica waits up to 25 s while the quorum needs it, and the default is 10 s
  healthcheck:
    test: [CMD, python3, -c, "import urllib.request as u; u.urlopen('http://127.0.0.1:8000/ready', timeout=3)"]
    interval: 5s
    start_period: 300s

x-settings: &settings
  DATA: /data/node
  MEMBERS: app-0:7401,app-1:7401,app-2:7401
  CLUSTER_STATE: ${CLUSTER_STATE:-existing}
  PAXOSKV_SECRET: ${PAXOSKV_SECRET:?see the head of this file}

# Do not add depends_on between the replicas, because none is healthy without the others.
services:
  app-0:
    <<: *replica
    environment:
      <<: *settings
      ME: app-0:7401
    ports: ["127.0.0.1:8000:8000"]
    volumes: ["app-0:/data"]
  app-1:
    <<: *replica
    environment:
      <<: *settings
      ME: app-1:7401
    ports: ["127.0.0.1:8001:8000"]
    volumes: ["app-1:/data"]
  app-2:
    <<: *replica
    environment:
      <<: *settings
      ME: app-2:7401
    ports: ["127.0.0.1:8002:8000"]
    volumes: ["app-2:/data"]

volumes: {app-0: {}, app-1: {}, app-2: {}}

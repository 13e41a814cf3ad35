# The configuration of each Patroni that patroni.py starts. Only etcd3.hosts concerns paxoskv.
scope: demo
name: $name

etcd3:
  hosts: $endpoints

restapi:
  listen: 127.0.0.1:$api_port
  connect_address: 127.0.0.1:$api_port

bootstrap:
  dcs:
    ttl: $ttl_s
    loop_wait: 2
    retry_timeout: 8
    postgresql:
      use_pg_rewind: true
  initdb: [data-checksums, no-locale]

postgresql:
  listen: 127.0.0.1:$port
  connect_address: 127.0.0.1:$port
  bin_dir: $programs
  data_dir: $directory/data
  pgpass: $directory/pgpass
  authentication:
    superuser: {username: postgres, password: "$password"}
    replication: {username: replicator, password: "$password"}
  parameters:
    unix_socket_directories: ""
  pg_hba:
    - host all all 127.0.0.1/32 scram-sha-256
    - host replication replicator 127.0.0.1/32 scram-sha-256

watchdog:
  mode: "off"

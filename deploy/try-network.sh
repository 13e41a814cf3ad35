#!/usr/bin/env bash
# Tests a production-like deployment on one Linux machine: three nodes in separate network namespaces, with TLS and
# users. It then disconnects the leader, replaces a dead node, and restores a backup into a new cluster.
#
#   sudo env "PATH=$PATH" deploy/try-network.sh          paxoskv has to be installed with its extra "certs"
#
# It needs root to create the namespaces. It uses only those and a temporary directory, and removes them at the end.
# It does not change the machine's own network.
set -euo pipefail

fail() { echo "try-network: $1" >&2; exit "${2:-2}"; }
[[ $(uname) == Linux ]] || fail "this script needs Linux, because it uses network namespaces"
[[ $(id -u) == 0 ]] || fail "creating network namespaces needs root: sudo env \"PATH=\$PATH\" $0"
for tool in ip paxoskv; do
    command -v "$tool" >/dev/null || fail "there is no $tool in PATH"
done

directory=$(mktemp -d)
name=paxoskv-$$
hub=$name-hub
made=() pids=()

clean_up() {
    local code=$?
    trap - EXIT
    for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
    for pid in "${pids[@]}"; do wait "$pid" 2>/dev/null || true; done
    for namespace in "${made[@]}"; do ip netns delete "$namespace"; done
    if ((code)); then echo "try-network: failed; the logs and the data are in $directory" >&2; else rm -r "$directory"; fi
    exit "$code"
}
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

namespace() {
    ip netns add "$1" || fail "cannot create a network namespace; a container may lack the permission" 75
    made+=("$1")
    ip -n "$1" link set lo up
}

# A bridge in the clients' namespace, with a link to each node.
namespace "$hub"
ip -n "$hub" link add switch type bridge
ip -n "$hub" address add 10.77.0.254/24 dev switch
ip -n "$hub" link set switch up
cluster="" endpoints=""
for node in 1 2 3 4; do  # the fourth replaces one that dies
    namespace "$name-$node"
    ip -n "$hub" link add "port$node" type veth peer name eth0 netns "$name-$node"
    ip -n "$hub" link set "port$node" master switch up
    ip -n "$name-$node" address add "10.77.0.$node/24" dev eth0
    ip -n "$name-$node" link set eth0 up
    ((node == 4)) && continue
    cluster+="${cluster:+,}$node=10.77.0.$node:7400"
    endpoints+="${endpoints:+,}10.77.0.$node:7300"
done
echo "ok  a namespace for each node"

cd "$directory"
paxoskv certs init --name try >/dev/null
for node in 1 2 3 4; do paxoskv certs node "$node" --host "10.77.0.$node" >/dev/null; done
paxoskv certs client guest >/dev/null
certificates=$(dirname "$(find "$directory" -name ca.pem)")

start() {  # a node, and its settings beside addresses and certificates
    local node=$1
    shift
    ip netns exec "$name-$node" paxoskv node "$@" \
        --listen-client "10.77.0.$node:7300" --listen-http "10.77.0.$node:7500" \
        --tls-ca "$certificates/ca.pem" --tls-cert "$certificates/node-$node.pem" \
        --tls-key "$certificates/node-$node.key" 2>>"$directory/node$node.log" &
    pids[node]=$!
}
stop() {  # a signal, and nodes
    local signal=$1 node
    shift
    for node in "$@"; do kill "-$signal" "${pids[node]}"; done
    for node in "$@"; do
        wait "${pids[node]}" 2>/dev/null || true
        unset "pids[node]"
    done
}
for node in 1 2 3; do
    start "$node" --node "$node" --dir "$directory/data$node" --bootstrap --cluster "$cluster" --cluster-token "$name"
done

export PAXOSKV_ENDPOINTS=$endpoints
export PAXOSKV_CA=$certificates/ca.pem PAXOSKV_CERT=$certificates/client-guest.pem PAXOSKV_KEY=$certificates/client-guest.key
client() { ip netns exec "$hub" paxoskv --timeout 30 "$@"; }
eventually() {  # what it waits for, and a command
    local what=$1
    shift
    for _ in {1..60}; do
        if "$@" >/dev/null 2>&1; then
            echo "ok  $what"
            return
        fi
        sleep 0.5
    done
    fail "timed out waiting for: $what" 1
}
refused() {  # an exit code, and a command that has to end with it
    local expected=$1 code=0
    shift
    client "$@" >/dev/null 2>&1 || code=$?
    [[ $code == "$expected" ]] || fail "paxoskv $* ended with exit code $code instead of $expected" 1
}

eventually "three nodes with TLS are healthy" client doctor
PAXOSKV_CA='' PAXOSKV_CERT='' PAXOSKV_KEY='' refused 2 get greeting
echo "ok  a client without a certificate is refused"

export PAXOSKV_NEW_PASSWORD=$name
client user add root >/dev/null
client user grant root admin >/dev/null
client user add guest >/dev/null
client role allow guests guests/ --prefix >/dev/null
client user grant guest guests >/dev/null
as_root() { PAXOSKV_USER=root PAXOSKV_PASSWORD=$name client "$@"; }
as_root user enforce on >/dev/null
client put guests/greeting hello >/dev/null
refused 77 put greeting hello
echo "ok  users may do what their roles allow, and no more"

leader=$(client status -o json | sed 's/.*"leader": \([0-9]*\).*/\1/')
ip -n "$hub" link set "port$leader" down
eventually "writes continue while node $leader is disconnected" client put guests/greeting "still here"
ip -n "$hub" link set "port$leader" up
eventually "node $leader is back, and the cluster is healthy" client doctor
[[ $(client get guests/greeting) == "still here" ]] || fail "a write was lost" 1

stop KILL 3
start 4 --dir "$directory/data4" --join 10.77.0.1:7400 --listen-peer 10.77.0.4:7400
export PAXOSKV_ENDPOINTS=10.77.0.1:7300,10.77.0.2:7300,10.77.0.4:7300
as_root member replace 3 4=10.77.0.4:7400 >/dev/null
eventually "node 4 has replaced the dead node 3, and the cluster is healthy" client doctor
stop KILL 1
eventually "writes continue with nodes 2 and 4 alone, so the new one votes" client put guests/greeting "still here, too"

as_root backup "$directory/backup.db" >/dev/null
client put guests/greeting "after the backup" >/dev/null
stop TERM 2 4
export PAXOSKV_ENDPOINTS=$endpoints
for node in 1 2 3; do
    cat >"$directory/node$node.toml" <<END
node = $node
dir = "$directory/restored$node"
cluster = "$cluster"
cluster_token = "$name-restored"
tls_ca = "$certificates/ca.pem"
tls_cert = "$certificates/node-$node.pem"
tls_key = "$certificates/node-$node.key"
END
    paxoskv restore "$directory/backup.db" --config "$directory/node$node.toml" >/dev/null
    start "$node" --config "$directory/node$node.toml"
done
eventually "three new nodes, restored from a backup, are healthy" client doctor
[[ $(client get guests/greeting) == "still here, too" ]] || fail "the new cluster differs from the backup" 1
refused 77 put greeting hello
echo "ok  they have its keys, and its users with their roles"
echo "all steps passed"

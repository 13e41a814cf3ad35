# install.sh, tls.sh and bootstrap.sh hold the commands from the header of the unit, which are written for node 2.
# The cluster has two nodes, so that one alone has no quorum.
export PAXOSKV_ENDPOINTS=127.0.0.1:7301,127.0.0.1:7302

for_node() { sed "s/2/$1/g" "$2" | bash -e; }  # a node, and a part of the header
client() { paxoskv --timeout 60 "$@"; }
property() { systemctl show --value --property="$2" "paxoskv@$1"; }

await() {  # a node, a property, and a pattern for its value
    for _ in {1..60}; do
        [[ $(property "$1" "$2") == $3 ]] && return
        sleep 1
    done
    echo "$2 of node $1 is '$(property "$1" "$2")', and not '$3'"
    return 1
}

configure() {  # a node, and "plain" or "tls"
    local file=/etc/paxoskv/node$1.toml
    sed -e "s/^node = 1/node = $1/; s/,3=127.0.0.1:7403//" example.toml >"$file"
    # The default of twenty heartbeats a second would keep the emulator busy.
    sed -i 's/^# heartbeat_s = .*/heartbeat_s = 0.5/; s/^# election_timeout_s = .*/election_timeout_s = 2.0/' "$file"
    if [[ $2 == tls ]]; then
        sed -i -E "s/^# (tls_(cert|key|ca) = )/\1/; s/node-1\./node-$1./" "$file"
        (cd certs && for_node "$1" ../tls.sh)
    fi
}

try() {  # "plain" or "tls"
    configure 1 "$1"
    configure 2 "$1"
    for_node 2 bootstrap.sh
    await 2 StatusText '*no quorum'
    echo "ok  $1: node 2 starts, and reports that it has no quorum"
    for_node 1 bootstrap.sh
    await 1 StatusText serving
    await 2 StatusText serving
    [[ ! -e /run/paxoskv-bootstrap-1.env && ! -e /run/paxoskv-bootstrap-2.env ]]
    [[ $(stat --format=%u "/proc/$(property 2 MainPID)") != 0 ]]
    echo "ok  $1: node 1 starts, both report that they serve, and the bootstrap files are gone"

    [[ $(property 1 NRestarts) == 0 && $(property 2 NRestarts) == 0 ]]
    client put greeting "$1" >/dev/null
    systemctl restart paxoskv@1 paxoskv@2
    [[ $(client get greeting) == "$1" ]]
    echo "ok  $1: a write survives a restart"

    await 2 StatusText serving
    systemctl stop paxoskv@1
    await 2 StatusText '*no quorum'
    systemctl stop paxoskv@2
    [[ $(property 1 Result) == success && $(property 2 Result) == success ]]
    echo "ok  $1: node 2 reports the loss of its quorum, and both nodes stop cleanly"
}

limit() {  # a unit, a limit of its cgroup, and the quota that node 1 must derive from it
    systemctl set-property --runtime "$1" "$2"
    systemctl reset-failed paxoskv@1  # The unit allows five starts in a minute, and this script makes more.
    systemctl restart paxoskv@1
    [[ $(journalctl --unit=paxoskv@1 | grep 'memory: quota' | tail -1) == *"quota_bytes=$3 "*cgroup* ]]
    echo "ok  with $2 on $1, the quota is $3 bytes"
}

fill() {  # under the limit that node 1 has now
    systemctl start paxoskv@2
    /opt/paxoskv/bin/python fill.py
    local group=/sys/fs/cgroup$(property 1 ControlGroup)
    [[ $(property 1 NRestarts) == 0 && $(property 1 ActiveState) == active ]]
    grep -qx 'oom_kill 0' "$group/memory.events"
    echo "ok  node 1 has run on, with at most $(<"$group/memory.peak") of $(<"$group/memory.max") bytes, files included"
}

[[ $(</proc/1/comm) == systemd ]]
source <(sed 1d install.sh)  # its first line has run before the boot
cp /etc/paxoskv/node2.toml example.toml
echo "ok  installed under $(systemctl --version | sed -n 1p) on $(/opt/paxoskv/bin/python -V), beside $(/usr/bin/python3 -V)"
PAXOSKV_CA=certs/ca.pem PAXOSKV_CERT=certs/client-admin.pem PAXOSKV_KEY=certs/client-admin.key try tls
rm -r /var/lib/paxoskv /var/lib/private/paxoskv
try plain
limit system-paxoskv.slice MemoryMax=600M $((150 << 20))
limit paxoskv@1 MemoryMax=400M $((75 << 20))
fill

# Checks that several trials share.

eventually() {  # a command
    local end=$((SECONDS + 150))
    while ((SECONDS < end)); do
        "$@" &>/dev/null && return
        sleep 2
    done
    "$@"
}

prints() {  # a text, and a command that must print it
    local printed
    printed=$("${@:2}") && [[ $printed == "$1" ]] || { echo "${*:2} printed '$printed', and not '$1'"; return 1; }
}

finds_three_nodes() {  # a command that runs `paxoskv doctor`, which may warn that an emulated machine is slow
    local printed
    printed=$("$@") || (($? == 1)) || return 1
    echo "$printed"
    [[ $printed == *"3 of 3 "* && $printed != *"not answer"* ]]
}

has_three_targets() { promtool query instant http://127.0.0.1:9090 'sum(paxoskv_server_has_leader)' | grep -q '=> 3 '; }

scrape() {  # with the job in prometheus.yml, and the CA in certs/
    sed "s|/etc/prometheus/paxoskv-ca.pem|$PWD/certs/ca.pem|; 1i global: {scrape_interval: 5s}" prometheus.yml >job.yml
    prometheus --config.file=job.yml --storage.tsdb.path="$(mktemp -d -p .)" --web.listen-address=127.0.0.1:9090 \
        &>prometheus.log &
    eventually has_three_targets
    kill $! && wait $!
    echo "ok  Prometheus scrapes all three nodes"
}

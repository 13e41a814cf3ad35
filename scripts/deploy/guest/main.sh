#!/bin/bash
# Runs as root in the virtual machine of machine.py, which has renamed one of the other scripts to trial.sh.
set -euo pipefail
cd "$(dirname "$0")"
source checks.sh
export HOME=$PWD
VOLUME=/dev/vda

report() {
    (($? == 0)) && return
    echo "FAILED: the step after the last ok"
    journalctl --no-pager --output=cat | grep -v ' container \|HTTP/1.1' | tail -60
    echo "end of the journal"
}

mount_at() { mkdir -p "$1" && mount "$VOLUME" "$1"; }

has_backup_since() { [[ $(find /var/lib/containers/storage/volumes -name '20*.db' -newer "$1") ]]; }

start_podman() {
    mount_at /var/lib/containers
    systemctl start podman.socket
    export PATH=/opt/paxoskv/bin:$PATH DOCKER_HOST=unix:///run/podman/podman.sock
    export PODMAN_COMPOSE_WARNING_LOGS=false COMPOSE_ANSI=never
}

# Compose would take the serial port for a terminal, and expect a keyboard. sed does not wait for leftover processes.
(
    trap report EXIT
    modprobe -a virtio_pci virtio_blk
    systemctl start dbus
    source ./trial.sh
    sync
    echo "all steps passed"
) 2>&1 | sed -u '/^all steps passed$/q; /^end of the journal$/q' >/dev/ttyS1

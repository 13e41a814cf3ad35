# Follows the manual, whose blocks systemd.py has saved as scripts. One machine has the addresses of all three.
export PATH=/opt/paxoskv/bin:$PATH
ip link add lan type bridge && ip link set lan up
for N in 1 2 3; do
    ip address add 10.0.0.$N/24 dev lan
    echo "10.0.0.$N app-$N" >>/etc/hosts
done
client() { paxoskv --timeout 60 "$@"; }
scp() { mkdir -p "${!#}" && cp "${@:1:$#-1}" "${!#}"; }  # the folder root@ADDRESS: stands for a machine's home
groupadd() { command groupadd --force "$@"; }
backups() { find /var/lib/paxoskv-backups/ -name '20*.db' | wc -l; }
fetch_backup() { install -m 0600 "$(ls /var/lib/paxoskv-backups/*.db | tail -1)" monday.db; }

on_each_machine() {  # a script
    local pids=() pid
    for N in 1 2 3; do
        (mkdir -p "root@10.0.0.$N:"; cd "root@10.0.0.$N:"; source "../$1") &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid"; done
}

ordinary_nodes() (
    cp certs/{ca.pem,node-*} .
    for N in 1 2 3; do source <(sed '/^N=/d; /venv/d' install.sh); done  # pip has run before the boot
    on_each_machine start.sh
    export PAXOSKV_ENDPOINTS=10.0.0.1:7301,10.0.0.2:7301,10.0.0.3:7301
    export PAXOSKV_CA=certs/ca.pem PAXOSKV_CERT=certs/client-admin.pem PAXOSKV_KEY=certs/client-admin.key
    client user add admin --no-password
    client user grant admin admin
    client user enforce on
    scrape
    source user.sh
    # The unit of 0.6.0 had a temporary user, and left its backups behind a link.
    systemd-run --quiet --wait -p DynamicUser=yes -p StateDirectory=paxoskv-backups \
        touch /var/lib/paxoskv-backups/2020-01-{01..13}T030000.db
    (cd root@10.0.0.1:; source ../timer.sh)
    prints 14 backups
    prints 14 grep -c '\.db$' <(tar -C /var/lib -c paxoskv-backups | tar -t)
    echo "ok  the unit takes over the backups of 0.6.0, and tar saves them"

    client put greeting hello
    local old=(/var/lib/paxoskv-backups/*.db)
    date --set 'tomorrow 03:00'  # any earlier, and the timer would run twice
    eventually test ! -e "${old[0]}"
    prints 14 backups
    eventually prints inactive systemctl show --value --property=ActiveState paxoskv-backup
    [[ $(client jobs) == *paxoskv-backup*waiting* ]]
    echo "ok  on the next day, the timer saves a backup, deletes the oldest, and is recorded"

    fetch_backup
    client put greeting later
    systemctl stop paxoskv@{1,2,3}
    rm /var/lib/paxoskv/node{1,2}  # a new machine has no link
    mkfs.ext4 -q "$VOLUME"
    mount_at /var/lib/private/paxoskv
    source draw.sh
    on_each_machine restore.sh
    prints hello client get greeting
    systemctl is-active paxoskv@{1,2,3}
    systemctl stop paxoskv@{1,2,3}
    echo "ok  that backup is restored on a freshly formatted volume"
)

format_volumes() {  # one for each replica
    modprobe loop
    for N in 1 2 3; do
        mkfs.ext4 -q -E root_owner="$(id -u app):0" "$1$N" 256M
        mount --mkdir "$1$N" "/srv/$N"
    done
}

as_replica() {  # options of systemd-run, and a command that sees the volume of replica $N
    systemd-run --quiet --uid=app --same-dir -p "BindPaths=/srv/$N:/var/lib/app" -E PATH -E "N=$N" "$@"
}

start_replicas() {
    for N in 1 2 3; do
        sed "s/me=\"app-1/me=\"app-$N/; s/paxoskv.serve/paxoskv.sync.serve/" serve.py >"app$N.py"
        printf 'import signal\nwith kv:\n    signal.pause()\n' >>"app$N.py"
        as_replica --collect --unit="app-$N" -E PAXOSKV_SECRET python "app$N.py"
    done
}

mount_nfs_at() {
    mkdir /srv/share
    echo '/srv/share 127.0.0.1(rw,no_root_squash,no_subtree_check)' >/etc/exports
    systemctl start nfs-server
    echo Y >/proc/fs/nfsd/v4_end_grace || true  # the grace period may be over already
    mount -t nfs4 127.0.0.1:/srv/share "$1"
}

embedded_nodes() (
    export PAXOSKV_ENDPOINTS=app-1:7301,app-2:7301,app-3:7301 PAXOSKV_SECRET=$(openssl rand -hex 32)
    useradd --system app
    format_volumes old
    start_replicas
    client put greeting embedded
    env | grep ^PAXOSKV_ >/etc/paxoskv/backup.env
    mount_nfs_at /var/lib/paxoskv-backups
    systemctl start paxoskv-backup
    prints 1 backups
    echo "ok  the unit writes to $(findmnt -no FSTYPE /var/lib/paxoskv-backups)"
    fetch_backup
    chown app monday.db
    client put greeting later
    systemctl stop app-{1,2,3}
    paxoskv recover /srv/3 /var/lib/paxoskv-backups/rescued.db
    umount /var/lib/paxoskv-backups

    umount /srv/{1,2,3}
    format_volumes new
    local $(source draw-embedded.sh)
    for N in 1 2 3; do as_replica --wait -E "TOKEN=$TOKEN" sh -e restore-embedded.sh; done
    start_replicas
    prints embedded client get greeting
    eventually finds_three_nodes paxoskv doctor
    systemctl stop app-{1,2,3}
    echo "ok  the unchanged application starts on a backup that was restored on freshly formatted volumes"
)

ordinary_nodes
embedded_nodes

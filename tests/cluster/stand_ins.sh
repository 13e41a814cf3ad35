# Stand-ins for the commands of the manual that need root, systemd, other machines or a package index.
# A machine is the folder $MACHINES/ADDRESS. On a machine, $ROOT is its own folder. $PROGRAM is the installed paxoskv.

if [ -z "${WITH_REAL_PIP-}" ]; then
    # Each build is another version.
    pip() { [ "$1" = install ] || { mkdir -p dist && touch "dist/paxoskv-$$-py3-none-any.whl"; }; }

    # python3.15 -m venv DIRECTORY. Its pip only checks that it gets exactly one wheel.
    python3.15() {
        mkdir -p "$3/bin" && ln -s "$PROGRAM" "$3/bin/"
        printf '#!/bin/sh\ntest $# = 2 && test -f "$2"\n' >"$3/bin/pip" && chmod +x "$3/bin/pip"
    }
fi

groupadd() { :; }
useradd() { :; }

# systemd-run OPTION... PROGRAM ARGUMENT
systemd-run() { "${@: -2}"; }

# install -g GROUP ..., without the group.
install() { command install "${@:3}"; }

# scp FILE... root@ADDRESS:[PATH]
scp() {
    local target=${!#}
    local host=${target%%:*} path=${target#*:}
    cp "${@:1:$#-1}" "$MACHINES/${host#root@}${path:-/root}/"
}

# ssh root@ADDRESS COMMANDS
ssh() (
    ROOT=$MACHINES/${1#root@}
    unset "${!PAXOSKV_@}"
    cd "$ROOT/root" && eval "${2//\/opt\//$ROOT/opt/}"
)

# Runs a node, which holds a file lock until it has ended. It ends by itself if the test is killed.
in_background() (
    exec 9>"$ROOT/run/running" && flock --nonblock 9
    timeout 600 "$@" </dev/null >>"$ROOT/log" 2>&1 &
    echo $! >"$ROOT/run/pid"
)

stop_node() { kill "$(cat "$ROOT/run/pid")" && flock "$ROOT/run/running" rm "$ROOT/run/pid"; }

run_backup_unit() (
    set -a && . "$ROOT/etc/paxoskv/backup.env"
    eval "$(sed -n "/^ExecStart=/{s///; s#/opt/#$ROOT&#; s#\([\$%]\)\1#\1#g; p}" \
        "$ROOT/etc/systemd/system/paxoskv-backup.service")"
)

# Starts the command of the installed unit, with the directory and the link that DynamicUser gives it.
systemctl() {
    local unit=${!#}
    local node=${unit#paxoskv@} state=$ROOT/var/lib command
    case $* in
        "enable --now paxoskv-backup.timer") test -s "$ROOT/etc/systemd/system/$unit"; return ;;
        "start paxoskv-backup.service") run_backup_unit; return ;;
        stop*) [ ! -f "$ROOT/run/pid" ] || stop_node; return ;;
        "enable --now"* | start*) ;;
        *) return 1 ;;
    esac
    mkdir -p -m 755 "$state/private/paxoskv" "$state/paxoskv"
    # systemd leaves the mode of an existing parent alone, and the unit's user does not own it.
    [[ $(stat -c %A "$state/paxoskv") == *x ]] || { echo "only root can enter $state/paxoskv" >&2; return 1; }
    [ -L "$state/paxoskv/node$node" ] || [ ! -d "$state/paxoskv/node$node" ] ||
        mv "$state/paxoskv/node$node" "$state/private/paxoskv/"
    mkdir -p "$state/private/paxoskv/node$node"
    ln -sfT "../private/paxoskv/node$node" "$state/paxoskv/node$node"
    command=$(sed -n "/^ExecStart=/{s///; s#/opt/\|/etc/#$ROOT&#g; s#%S#$state#; s#%i#$node#g; p}" \
        "$ROOT/etc/systemd/system/paxoskv@.service")
    local variables=$ROOT/run/paxoskv-bootstrap-$node.env
    touch "$variables" && in_background env $(cat "$variables") $command && rm "$variables"
}

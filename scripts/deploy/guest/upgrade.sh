# Follows the manual's upgrade and rollback. before-upgrade.sh has installed the last release, and built both packages.
ip link add lan type bridge && ip link set lan up
ip address add 10.0.0.1/24 dev lan
export PAXOSKV_ENDPOINTS=10.0.0.1:7301 PAXOSKV_CA=released/certs/ca.pem
export PAXOSKV_CERT=released/certs/client-admin.pem PAXOSKV_KEY=released/certs/client-admin.key
export PIP_NO_INDEX=1 PIP_FIND_LINKS=/trial/wheels

client() { ~/.venvs/paxoskv/bin/paxoskv --timeout 60 "$@"; }
scp() { cp "${@:1:$#-1}" /root; }
ssh() { env -i -C /root HOME=/root PATH="$PATH" $(env | grep ^PIP_) bash -c "$2"; }
node_pid() { systemctl show --value --property=MainPID paxoskv@1; }
install_from() { ln -sfT "$1" dist && source replace.sh; }  # a folder with a package

serves() {  # the folder with the package that the node must run, and its Python
    prints "$(realpath "$2")" readlink "/proc/$(node_pid)/exe"
    [[ $(client status -o json) == *"$(<"$1/commit")"* ]]
    prints hello client get greeting
}

is_refused() {  # the words with which the upgrade must fail, while the node runs on
    local pid=$(node_pid) said
    if said=$(install_from upgrade 2>&1); then return 1; fi
    [[ $said == *"$1"* ]] || { echo "$said"; return 1; }
    prints "$pid" node_pid
    /opt/paxoskv/bin/paxoskv --version
}

N=1 source released-start.sh
client put greeting hello
serves rollback /usr/bin/python3
echo "ok  the last release runs on $(python3 -V)"

mv /usr/local/bin/python3.15 .
is_refused "python3.15: command not found"
echo "ok  without Python 3.15, the upgrade fails, and the node runs on"

cp --archive --link /opt/python3.15 /root/
ln -s /root/python3.15/bin/python3.15 /usr/local/bin/
PIP_COMPILE=0 is_refused 203/EXEC  # Bytecode would take minutes, and this environment never runs.
echo "ok  with a Python that the unit's user cannot read, the upgrade fails, and the node runs on"
mv python3.15 /usr/local/bin/

install_from upgrade
serves upgrade /usr/local/bin/python3.15
echo "ok  the upgraded node runs on $(/opt/paxoskv/bin/python -V), and has its data"

replaced=$(realpath /opt/paxoskv)
install_from rollback
serves rollback /usr/local/bin/python3.15
[[ ! -e $replaced ]]
echo "ok  the rollback works, and removes the environment that it replaces"

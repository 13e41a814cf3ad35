# Prepares the trial `upgrade` in a chroot, with the blocks of both manuals that need no systemd. $1 is the commit of the
# last release. The operator works in clones below /trial, and /root stands for the home on the node's machine.
export HOME=/trial
scp() { cp "${@:1:$#-1}" /root; }

git clone --quiet clone released
(
    cd released
    git checkout --quiet "$1"
    for block in own create copy; do source "../released-$block.sh"; done
)
(cd /root && bash -e /trial/released-install.sh)
# The cluster has one node, because each node needs its own /opt/paxoskv. Frequent heartbeats would slow the emulator.
sed -i 's/,[23]=[0-9.:]*//g; $a heartbeat_s = 0.5\nelection_timeout_s = 2.0' /etc/paxoskv/node1.toml

cd clone
git reset --quiet
source ~/.venvs/paxoskv/bin/activate
source ../own.sh
source ../build.sh
mv dist ../upgrade
source ../build-earlier.sh
mv dist ../rollback
git rev-parse --short=8 HEAD >../upgrade/commit
git rev-parse --short=8 "$1" >../rollback/commit

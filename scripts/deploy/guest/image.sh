# Builds the image, and leaves it on the second disk. build.sh holds the command from the Containerfile's header.
mkfs.ext4 -q "$VOLUME"
start_podman
base=$(sed -n 's/^ARG BASE=//p' clone/deploy/Containerfile)
podman import --quiet --change ENV=PATH=/usr/local/bin:/usr/sbin:/usr/bin base.tar "$base"
echo "ok  $(podman --version) has a stand-in for $base"

mkdir clone/deploy/certs
touch clone/deploy/{.env,certs/ca.key,monday.db}
(cd clone && source ../build.sh)
prints "" find /var/lib/containers -name .env -o -name ca.key -o -name monday.db
echo "ok  the image is built, and no layer has a secret of the clone"

podman run --rm --env PYTHONVERBOSE=1 localhost/paxoskv get --help &>imports
grep -q "code object from '/opt/python.*\.pyc'" imports
prints "" sed -n '/code object from .*\.py$/p' imports
echo "ok  a command compiles no module"

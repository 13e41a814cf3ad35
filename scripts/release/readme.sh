#!/bin/bash
# Follow the README in a fresh clone of this commit: `make run`, a put, a killed leader, a get, and `make test`, which
# gets this script's arguments. The clone's path has a space and a quote. pip needs its package index.
set -euo pipefail
cd "$(dirname "$0")/../.."
parent=$(mktemp -d)
trap 'rm -rf "$parent"' EXIT
clone="$parent/Jo's clone"

git clone --quiet . "$clone"
cd "$clone"
.ci/try-readme
make test "$@"

# paxoskv: `make help` lists what there is. Everything is installed in .venv, nothing outside this directory.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.PHONY: help setup run test check fix mutants fuzz etcd network prove clean

# Processes that tests start would compile all sources anew each time, for most of the time that it takes to run them.
unexport PYTHONDONTWRITEBYTECODE

BIN := .venv/bin
INSTALLED := .venv/.installed
# What to look for, the version in .ci/constraints.txt first; `make setup PYTHON=/path/to/python` decides otherwise.
PYTHON ?=
PYTHONS := $(or $(PYTHON),python3.11 python3 python3.12 python3.13 python3.14)
# Of a new cluster: clients of node 1 connect to the port after it.
BASE_PORT ?=
# Parallel processes. By default two cores are kept busy, which takes four test processes: tests wait half of the time.
WORKERS ?=
JOBS := $(or $(WORKERS),2)
# Work stealing keeps a file's tests together, so that they share their cluster, and leaves no process idle at the end.
PYTEST := $(BIN)/python -m pytest -n $(or $(WORKERS),4) --dist worksteal
# Simulated lives per mutant, to count the seeds that it takes; 0 for none.
MUTANT_SEEDS ?= 0
FUZZ_INPUTS ?= 1000000
# For `make etcd`; empty means all. `python -m scripts.etcd --help` lists them.
SUITES ?=
PROVE_SEEDS ?= 20000
PROVE_SECONDS ?= 300

help:  ## this list
	@awk -F ':.*## ' '/^[a-z]+:.*## / { printf "  make %-7s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: $(INSTALLED)  ## make .venv with paxoskv and the tools; again only when pyproject.toml or the versions change

run: $(INSTALLED)  ## set-up, then a 3-node cluster in the foreground, data in ./.paxoskv; Ctrl-C stops it
	@exec $(BIN)/paxoskv cluster up --dir .paxoskv $(if $(BASE_PORT),--base-port $(BASE_PORT))

test: $(INSTALLED)  ## set-up, then all tests
	@exec $(PYTEST)

check: $(INSTALLED)  ## format, lint, types, tests; changes no file
	$(BIN)/ruff format --check
	$(BIN)/ruff check
	$(BIN)/mypy
	$(PYTEST)

fix: $(INSTALLED)  ## repair what the linter can, and format
	$(BIN)/ruff check --fix
	$(BIN)/ruff format

mutants: $(INSTALLED)  ## break the rules of the protocol one at a time; every mutant has to be killed by a test
	@exec $(BIN)/python -m scripts.mutants --jobs $(JOBS) --seeds $(MUTANT_SEEDS)

fuzz: $(INSTALLED)  ## feed every port and decoder with mutated frames; FUZZ_INPUTS=10000000 for a long run
	@exec $(BIN)/python -m scripts.fuzz --jobs $(JOBS) --inputs $(FUZZ_INPUTS)

etcd: $(INSTALLED)  ## run the test suites of etcd and its clients, and Patroni, against paxoskv; SUITES=tooz for one
	@exec $(BIN)/python -m scripts.etcd $(SUITES)

network: $(INSTALLED)  ## try a deployment with TLS and users in network namespaces; needs root, and Linux
	PATH="$(CURDIR)/.venv/bin:$$PATH" deploy/try-network.sh

prove: $(INSTALLED)  ## the long forms of all proofs, hours: simulated lives, tormented clusters, exhaustive runs, mutants, fuzzing
	PAXOSKV_LONG_TESTS=1 $(BIN)/python -m pytest -n $(JOBS) -m long
	$(BIN)/paxoskv simulate --seeds $(PROVE_SEEDS)
	for nodes in 3 5; do $(BIN)/paxoskv verify --nodes $$nodes --seconds $(PROVE_SECONDS); done
	$(BIN)/paxoskv verify --exhaustive syncs
	$(BIN)/paxoskv verify --exhaustive bytes
	$(MAKE) mutants MUTANT_SEEDS=300
	$(MAKE) fuzz FUZZ_INPUTS=10000000

clean:  ## remove .venv and caches; never the data in ./.paxoskv
	rm -rf .venv .mypy_cache .pytest_cache .ruff_cache .hypothesis build dist
	find paxoskv tests scripts -name __pycache__ -type d -prune -exec rm -rf {} +

# The stamp is written last: an interrupted or failed installation leaves none and is done again.
$(INSTALLED): pyproject.toml .ci/constraints.txt
	@rm -f $@
	@$(BIN)/python -m pip --version >/dev/null 2>&1 || { \
	python="$$(.ci/find-python $(PYTHONS))"; \
	echo "making .venv with $$python"; \
	"$$python" -m venv --clear .venv; }
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check --upgrade pip 2>/dev/null || :  # installs faster
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check -c .ci/constraints.txt -e '.[dev]' || \
	{ echo "make: the installation failed; the reason is above. pip uses your own configuration: pip config list" >&2; exit 1; }
	@touch $@

# paxoskv: `make help` lists what there is. Everything is installed in .venv, nothing outside this directory.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.NOTPARALLEL:
.PHONY: help setup run test test-rest test-all test-deploy docs lint check fix coverage mutants fuzz etcd network seeds release prove clean moved

# Processes that tests start would compile all sources anew each time, for most of the time that it takes to run them.
unexport PYTHONDONTWRITEBYTECODE

BIN := .venv/bin
# Stamps: .venv has what a node needs, what `make test` needs, or all tools for development.
RUNNABLE := .venv/.runnable
TESTABLE := .venv/.testable
INSTALLED := .venv/.installed
# The programs in .venv hold its absolute path, so it is made anew after the clone was moved or copied.
MADE_IN := .venv/.made-in
MOVED := $(shell test -s $(MADE_IN) && test "$$(cat $(MADE_IN))" != "$$(pwd -P)" && echo moved)
# The Python that .venv is made with, if it is not to be searched for: `make setup PYTHON=/path/to/python`.
PYTHON ?=
NO_PYTHON = paxoskv needs Python 3.15 with its venv module, $(if $(PYTHON),which $(PYTHON) is not,but none was found). \
Get it from python.org, or with `uv python install 3.15` or `pyenv install 3.15`, or name yours with PYTHON=/path/to/python
# These two are evaluated only for an installation. Unlike a command that fails, `error` stops make with a single line.
FOUND_PYTHON = $(or $(shell .ci/find-python $(if $(PYTHON),"$(PYTHON)",python3.15 python3)),$(error $(NO_PYTHON)))
VENV_IS_USABLE = $(shell $(BIN)/python -c 'import sys, pip; sys.exit(sys.version_info < (3, 15))' 2>/dev/null && echo yes)
# Of a new cluster: clients of node 1 connect to the port after it.
BASE_PORT ?=
# Parallel processes. By default two cores are kept busy, which takes four test processes: tests wait half of the time.
WORKERS ?=
JOBS := $(or $(WORKERS),2)
# Work stealing keeps a file's tests together, so that they share their cluster, and leaves no process idle at the end.
PARALLEL := -n $(or $(WORKERS),4) --dist worksteal
# Further arguments for pytest: `make test ARGS='-k leader'`.
ARGS ?=
PYTEST := $(BIN)/python -m pytest $(PARALLEL)
# pytest imports a file before it looks at its marks. The other files need packages that `make test` does not install.
FILES_WITH_CORE_TESTS = $(sort $(shell grep -rlF --include='test_*.py' mark.core tests))
# The rules of Paxos run first, because a broken rule explains the failures of other tests.
RULES_FIRST = $(filter tests/paper/%,$(FILES_WITH_CORE_TESTS)) $(filter-out tests/paper/%,$(FILES_WITH_CORE_TESTS))
# Simulated runs per mutant, to count the seeds that it takes; 0 for none.
MUTANT_SEEDS ?= 0
FUZZ_INPUTS ?= 1000000
# For `make etcd`; empty means all. `python -m scripts.etcd --help` lists them.
SUITES ?=
PROVE_SEEDS ?= 20000
PROVE_SECONDS ?= 300

help:  ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: $(INSTALLED)  ## create .venv with paxoskv and the tools for development

run: $(RUNNABLE)  ## install what a node needs, and run 3 nodes in the foreground, data in ./.paxoskv; Ctrl-C stops them
	@exec $(BIN)/paxoskv cluster up --dir .paxoskv $(if $(BASE_PORT),--base-port $(BASE_PORT))

test: $(TESTABLE)  ## the tests marked `core`: Paxos, storage, the node, the client, commands, killed nodes
	@exec $(PYTEST) -m core $(ARGS) $(RULES_FIRST)

test-rest: $(INSTALLED)  ## the tests that `make test` leaves out, except the long ones
	@exec $(PYTEST) -m 'not core' $(ARGS)

test-all: $(INSTALLED)  ## all tests except the long ones
	@exec $(PYTEST) $(ARGS)

test-deploy: $(INSTALLED)  ## run the files of deploy/ with their real tools, and cut the power of machines in qemu; needs root, and Linux
	@exec $(BIN)/python -m scripts.deploy

docs: $(INSTALLED)  ## build the manual as a site with search, in build/manual/site; a warning fails
	@exec $(BIN)/python -m scripts.manual

lint: $(INSTALLED)  ## check format, lint, layers, and types for Linux, macOS and Windows; changes no file
	$(BIN)/ruff format --check
	$(BIN)/ruff check
	$(BIN)/lint-imports --no-cache
	$(BIN)/mypy --platform linux
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin
	$(BIN)/mypy --platform win32 --cache-dir .mypy_cache/win32 @scripts/windows/typed.txt

check: lint test-all  ## lint, then all tests

fix: $(INSTALLED)  ## repair what the linter can, and format
	$(BIN)/ruff check --fix
	$(BIN)/ruff format

coverage: $(INSTALLED)  ## list the branches of Paxos, store, storage, backups and recipes that no test takes
	rm -rf build/coverage
	$(BIN)/coverage run -m pytest $(PARALLEL)
	$(BIN)/coverage combine --quiet
	$(BIN)/coverage report
	$(BIN)/coverage json --quiet -o - | $(BIN)/python -m scripts.release.branches -

mutants: $(INSTALLED)  ## break the rules of safety one at a time; every mutant has to be killed by a test
	@exec $(BIN)/python -m scripts.mutants --jobs $(JOBS) --seeds $(MUTANT_SEEDS)

fuzz: $(INSTALLED)  ## feed every port and decoder with mutated frames; FUZZ_INPUTS=10000000 for a long run
	@exec $(BIN)/python -m scripts.fuzz --jobs $(JOBS) --inputs $(FUZZ_INPUTS)

etcd: $(INSTALLED)  ## run the test suites of etcd and its clients, and Patroni, against paxoskv; SUITES=tooz for one
	@exec $(BIN)/python -m scripts.etcd $(SUITES)

network: $(INSTALLED)  ## try a deployment with TLS and users in network namespaces; needs root, and Linux
	PATH="$$PWD/.venv/bin:$$PATH" deploy/try-network.sh

seeds: $(INSTALLED)  ## run the release's simulations at full size, with fresh seeds; logs in build/release
	@exec $(BIN)/python -m scripts.release --full seeds slowness overload deploys progress

release: $(INSTALLED)  ## all tests, and a sample of each long check; a second run repeats only what has failed or is out of date
	@exec $(BIN)/python -m scripts.release

prove: $(INSTALLED)  ## long runs of all verification tools, hours: simulations, real clusters with faults, exhaustive runs, mutants, fuzzing
	PAXOSKV_LONG_TESTS=1 $(BIN)/python -m pytest -n $(JOBS)
	$(BIN)/paxoskv simulate --seeds $(PROVE_SEEDS)
	for nodes in 3 5; do $(BIN)/paxoskv verify --nodes $$nodes --seconds $(PROVE_SECONDS); done
	$(BIN)/paxoskv verify --recipes --seconds $(PROVE_SECONDS)
	$(BIN)/paxoskv verify --exhaustive syncs
	$(BIN)/paxoskv verify --exhaustive bytes
	$(MAKE) mutants MUTANT_SEEDS=300
	$(MAKE) fuzz FUZZ_INPUTS=10000000

clean:  ## remove .venv and caches; never the data in ./.paxoskv
	rm -rf .venv .mypy_cache .pytest_cache .ruff_cache .hypothesis build dist
	find paxoskv tests scripts -name __pycache__ -type d -prune -exec rm -rf {} +

# install(requirement, description). pip's output is cut down to one line for each package that it fetches.
# The make of macOS ignores .SHELLFLAGS, so these commands do not depend on it.
define install
$(if $(VENV_IS_USABLE),,@python="$(FOUND_PYTHON)" && echo "Creating .venv with $$python" && "$$python" -m venv --clear .venv)
@pwd -P >$(MADE_IN)
@echo "Installing $(2) into .venv"
@$(BIN)/python -m pip install --quiet --disable-pip-version-check --upgrade pip 2>/dev/null || :  # installs faster
@set -o pipefail; $(BIN)/python -u -m pip install --disable-pip-version-check -c .ci/constraints.txt -e '$(1)' | \
while read -r verb name rest; do case "$$verb $$name" in \
Collecting*) echo "  fetching $${name%%[<>=!~;]*}";; "Installing collected") echo "  unpacking and compiling";; esac; done || \
{ echo "make: the installation failed; the reason is above. pip uses your own configuration: pip config list" >&2; exit 1; }
endef

moved:
	@echo "This clone was in $$(cat $(MADE_IN)) when .venv was made"
	@rm -rf .venv

# A stamp is written last, so an interrupted or failed installation is repeated.
$(RUNNABLE): pyproject.toml paxoskv/version.py .ci/constraints.txt $(MOVED)
	@rm -f $@
	$(call install,.,paxoskv and the packages that a node needs)
	@touch $@

$(TESTABLE): pyproject.toml paxoskv/version.py .ci/constraints.txt $(MOVED)
	@rm -f $@
	$(call install,.[core-tests],paxoskv and the packages that the core tests need)
	@touch $@ $(RUNNABLE)

$(INSTALLED): pyproject.toml paxoskv/version.py .ci/constraints.txt $(MOVED)
	@rm -f $@
	$(call install,.[dev],paxoskv and the tools for development)
	@touch $@ $(TESTABLE) $(RUNNABLE)

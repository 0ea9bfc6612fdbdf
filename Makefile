# Targets set up .venv first, which is quick when nothing has changed. `make help` lists them.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:

BIN := .venv/bin
SOURCES := mesos_py master agent frameworks examples bench tools
# make test PYTEST_ARGS='-k offers -x'
PYTEST_ARGS ?=
# make test-current TESTS=tests/system/docker, or make test-vm TESTS=tests/vm
TESTS ?=
# make release-check PARTS='mutants slurm-*' LIMIT_MINUTES=120
PARTS ?=
LIMIT_MINUTES ?=
# make test-vm-cluster STAGE=install
STAGE ?=
# make dist EXTRAS='dask s3'
EXTRAS ?=
# make bench NAME=launch
NAME ?=
# make chaos MINUTES=30 SEED=7; the seed is random by default
MINUTES ?= 30
SEED ?=
# make fuzz FUZZ_SECONDS=300
FUZZ_SECONDS ?= 300

.PHONY: help setup demo console proto proto-check docs docs-check docs-serve format lint types test test-system test-frozen release-check test-full test-extended test-http test-versions fresh-seeds test-current test-chroot test-vm test-vm-cluster test-training test-slurm test-compiled test-fast compile compiled dist coverage chaos fuzz bench clean distclean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-17s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: ## create .venv with the development tools
	@tools/setup.sh

demo: setup-for-demo ## run an example framework and a MapReduce job on a local cluster
	@$(BIN)/mesos-py local --agents 3 -- sh -ec \
	    '$(BIN)/python -m examples.stdlib_census && $(BIN)/python -m examples.mapreduce_demo'

console: ## type-check and bundle the web console; needs Node.js 26 or newer
	@cd master/console/web && npm ci --silent && npm run --silent build

proto: setup ## generate mesos_py/v1 from proto/
	@tools/proto.sh

proto-check: setup
	@tools/proto.sh --check

docs: setup ## regenerate the flag and metrics references and build the manual into build/site
	@$(BIN)/python tools/flags_reference.py > docs/reference/configuration.md
	@$(BIN)/python tools/metrics_reference.py > docs/reference/metrics.md
	@$(MAKE) --no-print-directory docs-check

docs-check: setup
	@tools/docs.sh

docs-serve: docs-check ## build the manual and serve it, with search, at http://127.0.0.1:8000
	@$(BIN)/python -m http.server --bind 127.0.0.1 --directory build/site 8000

format: setup ## format the code and apply ruff's fixes
	@$(BIN)/ruff check --quiet --fix-only $(SOURCES) setup.py tests
	@$(BIN)/ruff format $(SOURCES) setup.py tests

lint: setup proto-check ## check style, import contracts and generated code
	@$(BIN)/ruff check --quiet $(SOURCES) setup.py tests
	@$(BIN)/ruff format --quiet --check $(SOURCES) setup.py tests || { echo 'lint: not formatted; run: make format' >&2; exit 1; }
	@$(BIN)/lint-imports --no-logo

types: setup ## run mypy --strict on the source
	@$(BIN)/mypy $(SOURCES)

test: setup ## run lint, types, the in-process tests and a smoke test of each README claim; needs no root
	@tools/test.sh test $(PYTEST_ARGS)

test-system: setup-for-tests ## run the other tests of CI; installs Debian packages, so it needs root
	@tools/test.sh test-system $(PYTEST_ARGS)

test-frozen: setup-with-spark ## run all tests of the frozen engines, such as MapReduce
	@tools/test.sh test-frozen $(PYTEST_ARGS)

release-check: setup ## run all that CI omits, resuming this commit's last run; needs root and takes hours
	@set -f; exec $(BIN)/python -m tools.release_check $(if $(LIMIT_MINUTES),--limit-minutes '$(LIMIT_MINUTES)') $(PARTS)

test-full: setup-for-tests ## run the in-process tests, also the extended ones, with all examples and seeds
	@TESTS='$(TESTS)' tools/test.sh test-full $(PYTEST_ARGS)

test-extended: setup-for-tests ## run the extended real-process tests, such as soaks; needs root
	@tools/conda_python.sh
	@TESTS='$(TESTS)' tools/test.sh test-extended $(PYTEST_ARGS)

test-http: setup-for-tests ## repeat the tests that depend on the transport over HTTP
	@tools/test.sh test-http $(PYTEST_ARGS)

test-versions: setup ## test the lowest and highest supported versions of the dependencies
	@tools/check_versions.sh

fresh-seeds: setup ## run the sharing oracle on 600 seeds that no test uses; SEED=7 repeats a choice
	@$(BIN)/python -m tests.kit.sharing --fresh $(or $(SEED),$$RANDOM) --processes $$(nproc)

test-current: setup-for-vm ## test on Debian 13, in a virtual machine and a chroot; needs root
	@$(BIN)/python -m tests.vm.run $(if $(TESTS),--only chroot --tests '$(TESTS)') -- $(PYTEST_ARGS)

test-chroot: setup-for-vm ## run only the chroot's part: current Docker, Slurm and MPI
	@$(BIN)/python -m tests.vm.run --only chroot --tests '$(TESTS)' -- $(PYTEST_ARGS)

test-vm: setup-for-vm ## run only the virtual machine's part: cgroup v2 and systemd
	@$(BIN)/python -m tests.vm.run --only vm --tests '$(TESTS)' -- $(PYTEST_ARGS)

test-vm-cluster: setup-for-vm ## install, age, reboot and rebuild a cluster in the virtual machine
	@$(BIN)/python -m tests.vm.cluster $(STAGE)

test-training: setup ## train with PyTorch, accelerate, Lightning and Ray; installs them into .cache
	@tests/training/run.sh $(PYTEST_ARGS)

test-slurm: setup-for-slurm ## test Slurm's commands with real clients and against Debian's Slurm; needs root
	@tests/slurm/run.sh $(PYTEST_ARGS)

compile: setup ## compile this checkout's master with mypyc; needs a C compiler
	@$(BIN)/python -m master.compiled.build

compiled: setup ## build a wheel with the compiled master into dist/
	@MESOS_PY_COMPILED=1 $(BIN)/python -m pip wheel --quiet --no-deps --no-build-isolation --wheel-dir dist .

dist: setup ## build the archive for `setup hosts` into dist/; needs micromamba and a C compiler
	@$(BIN)/python -m tools.archive $(EXTRAS)

test-compiled: compile ## run the master's property tests on the compiled modules
	@MESOS_PY_COMPILED=1 HYPOTHESIS_PROFILE=ci $(BIN)/python -m pytest -q -p tests.kit.compiled \
	    -m 'not extended' tests/property/master $(PYTEST_ARGS)

test-fast: setup ## run lint, types and the quick unit and compatibility tests
	@tools/test.sh test-fast $(PYTEST_ARGS)

coverage: setup-with-spark ## measure which code the in-process tests run; writes htmlcov/
	@tools/test.sh coverage $(PYTEST_ARGS)

chaos: setup-for-tests ## inject random faults into a cluster of network namespaces; MINUTES=30 SEED=7
	@$(BIN)/python -m tests.kit.chaos --minutes $(MINUTES) $(if $(SEED),--seed $(SEED))

fuzz: setup ## fuzz the HTTP/2 server with atheris; FUZZ_SECONDS=300
	@tools/fuzz.sh $(FUZZ_SECONDS)

.PHONY: mutants scheduler-mutants
mutants: setup-with-spark ## disable each authorization check in turn; ONLY=master/uploads selects some
	@$(BIN)/python -m tools.mutants $(ONLY)

scheduler-mutants: setup ## break the allocator's rules in turn, for the tests to notice
	@$(BIN)/python -m tools.mutants.scheduler $(ONLY)

bench: setup-with-spark ## run the benchmarks and save plots and JSON; NAME=launch selects one
	@$(BIN)/python -m bench $(NAME)

clean: ## remove caches and build products
	@rm -rf build dist master/compiled/lib *.egg-info .coverage .coverage.* htmlcov \
	    .hypothesis .mypy_cache .pytest_cache .ruff_cache .import_linter_cache
	@find . -path ./.venv -prune -o -path ./.cache -prune -o -path ./.git -prune -o -type d -name __pycache__ -print0 | xargs -0 -r rm -rf

distclean: clean ## clean, and remove .venv
	@rm -rf .venv

.PHONY: setup-with-spark setup-for-demo setup-for-tests setup-for-slurm setup-for-vm
setup-for-demo:
	@tools/setup.sh --for-demo

setup-with-spark: ## also install PySpark, for running its tests or benchmarks by hand
	@tools/setup.sh --with-spark

setup-for-tests:
	@tools/setup.sh --with-test-packages

setup-for-slurm: setup-for-tests
	@tools/setup.sh --with-slurm-packages

setup-for-vm:
	@tools/setup.sh --with-vm-packages

# All targets use one virtual environment, .venv, which is created on first use and updated when
# pyproject.toml or the pinned versions change.
# `make PYTHON=python3.15 test` selects another Python.

PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
# Stamp files: the runtime dependencies are installed; so are those of the tests and docs.
RUNS   := $(VENV)/.runs
READY  := $(VENV)/.ready
# pip prints only warnings and errors.
PIP    := $(BIN)/python -m pip --quiet --disable-pip-version-check
# The versions to install, which `make pins` renews. With PINS= they are the newest.
PINS   := tests/pins.txt
PINNED := $(if $(PINS),--constraint $(PINS),--upgrade)
UV     := $(VENV)/installer/bin/uv
# uv installs several times faster than pip, but does not read pip's settings. So pip takes over if
# it has an index of its own, or if uv fails. Most modules are never loaded, so none is compiled.
install = { ! $(BIN)/python -m pip config list | grep -q '\.index-url' && \
  $(UV) pip install --quiet --python $(BIN)/python $(PINNED) --editable '$(1)'; } || \
  $(PIP) install --no-compile $(PINNED) --editable '$(1)'

.DEFAULT_GOAL := help
.PHONY: help setup pins generate demo lint quick test test-full test-released test-agents forge-tools sandbox-tools newest-packages slow fuzz breaks seeds soak coverage mutants bench docs clean distclean

help:
	@echo "make demo    run the demo on this machine (DATA=folder: with your own data)"
	@echo "make quick   lint, and the tests of make test without the journeys"
	@echo "make test    format, lint, types, the quick tests of each package and the main journeys"
	@echo "make test-full  the other journeys, the properties and the expensive cases (TURN=n: a fifth of the costly ones)"
	@echo "make test-released  the last release's tests against this program (TESTS=paths, CHANGED=1)"
	@echo "make test-agents  the real coding agents against a scripted model (Linux, npm)"
	@echo "make forge-tools  install Gitea and GitHub's API description for make test-full"
	@echo "make sandbox-tools  install sandbox-runtime for make test-full and test-agents"
	@echo "make slow    the long tests, with fixed seeds; resumes (SLICE=1..9: one part; RESUME=always)"
	@echo "make newest-packages  make test with the newest packages; make pins: renew the pinned ones"
	@echo "make fuzz    fuzz each decoder (FUZZ_SECONDS=600); make breaks: check the seeded bugs"
	@echo "make coverage  measure coverage; make mutants: run mutation testing"
	@echo "make seeds   search for faults on new seeds (MINUTES=$(MINUTES)), then simulate (MOST=runs)"
	@echo "make soak    run a service under random faults, as root (SEED=$(SEED), DURATION=$(DURATION) seconds)"
	@echo "make bench   run the benchmarks, including comparisons with pycrdt and loro"
	@echo "make docs    build the documentation into reports/docs"
	@echo "make clean   remove caches and builds; make distclean: the environment, too"

setup: $(READY)

# A stamp is written last, so an interrupted setup starts over.
$(RUNS): pyproject.toml $(PINS)
	@command -v $(PYTHON) >/dev/null || { \
	  echo "$(PYTHON) is missing. Install Python 3.15; see docs/start/install.md" >&2; exit 1; }
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 15))' || { \
	  echo "Python 3.15 or later is needed; $(PYTHON) is $$($(PYTHON) --version)." \
	    "Name another one: make PYTHON=python3.15 ..." >&2; exit 1; }
	@$(PYTHON) -c 'import ensurepip, venv' 2>/dev/null || { \
	  echo "$(PYTHON) cannot make virtual environments." \
	    "On Debian: apt-get install python3-venv" >&2; exit 1; }
	@echo "Setting up $(VENV) (once) ..."
	@$(PYTHON) -m venv $(VENV)
	@$(PIP) install $(PINNED) --upgrade --target $(VENV)/installer uv || true
	@$(call install,.)
	@touch $@

TEST_EXTRAS := .[dev,docs]

$(READY): $(RUNS)
	@echo "Installing the test and docs dependencies (once) ..."
	@$(call install,$(TEST_EXTRAS))
	@touch $@

# For every supported Python and system. Markers say where a line applies.
PINNED_EXTRAS := dev docs installer langchain openai-agents pydantic-ai framework-tests

pins: $(RUNS)
	$(UV) pip compile --quiet --upgrade --universal --python-version 3.15 --no-annotate \
	  --custom-compile-command 'make pins' $(addprefix --extra ,$(PINNED_EXTRAS)) \
	  pyproject.toml --output-file tests/pins.txt

# Rewrite the files that are derived from the operation specs and the SDK.
generate: $(READY)
	@$(BIN)/python -m tools.argument_types
	@$(BIN)/python -m tools.blocking_sdk
	@$(BIN)/python -m tools.cli_reference
	@$(BIN)/python -m tools.settings_reference
	@$(BIN)/python -m tools.kinds_reference
	@$(BIN)/python -m tools.limits_reference
	@$(BIN)/python -m tools.races_reference
	@$(BIN)/python -m tools.upgrade_reference
	@$(BIN)/python -m tools.log_reference
	@$(BIN)/python -m tools.json_reference

demo: $(RUNS)
	@$(BIN)/python -m cli.demo $(if $(DATA),--data "$(DATA)") $(if $(UI),--ui)

# Parallel test processes: two per core, since many tests wait for nodes to start or for timeouts.
# The quick tests rarely wait, so they get one per core and a spare.
# JOBS=0 runs them serially, in one process.
CORES := $(shell getconf _NPROCESSORS_ONLN 2>/dev/null || echo 1)
SPARE := $(CORES)
test quick: SPARE := 1
JOBS  ?= $(shell expr $(CORES) + $(SPARE))
# SLOWEST=20 lists that many of the slowest tests and files. COST=FILE records each one's CPU time.
OPTIONS = -n $(JOBS) --maxprocesses=8 $(if $(SLOWEST),--durations=$(SLOWEST))
PYTEST = $(BIN)/python -m pytest $(OPTIONS) --collect-once $(if $(COST),--cost=$(COST))
# The markers of the tiers after the first.
LATER := full or slow or bench
# The time budget of the searches of `make seeds`.
MINUTES ?= 30

# The tests start thousands of commands, so bytecode is cached even if the environment disables it.
# mypy runs beside the tests and prints only errors, so that pytest's summary ends a good run.
demo test test-full test-released quick slow seeds breaks: export PYTHONDONTWRITEBYTECODE :=
test: lint
	@echo "$(BIN)/mypy, beside the tests"
	@$(BIN)/mypy --no-error-summary & types=$$!; trap 'kill $$types; exit 130' INT; \
	  $(PYTEST) --quick-files --dist worksteal -m 'not ($(LATER))'; status=$$?; \
	  wait $$types || { echo "mypy failed; its errors are above" >&2; exit 1; }; exit $$status

# The agent frameworks of `mesh.integrations`, which the quick tests do without.
FRAMEWORKS := $(VENV)/.frameworks
FRAMEWORK_EXTRAS := .[dev,langchain,openai-agents,pydantic-ai,framework-tests]

$(FRAMEWORKS): $(READY)
	@echo "Installing the agent frameworks (once) ..."
	@$(call install,$(FRAMEWORK_EXTRAS))
	@touch $@

# With TURN=n, only the costly cases of that turn run (tests/turns.py).
IN_TURN = $(if $(TURN),--turn=$(TURN))

test-full: $(FRAMEWORKS)
	$(PYTEST) $(IN_TURN) --dist worksteal --longest-first -m 'full and not (slow or bench)'

# TESTS has paths and options for pytest. CHANGED=1 leaves out what the two tiers above run anyway.
test-released: $(READY)
	$(BIN)/python -m tests.released.suite $(if $(CHANGED),--changed) $(IN_TURN) $(OPTIONS) $(TESTS)
	$(if $(CHANGED)$(TESTS),,$(PYTEST) -m full tests/released/test_scripts.py)
	$(if $(CHANGED)$(TESTS),,$(PYTEST) -m '' tests/released/test_ledgers.py)

lint: $(READY)
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/lint-imports

quick: lint
	$(PYTEST) --quiet --quick-files --dist worksteal --hypothesis-profile=few -m 'not (integration or $(LATER))'

# The pinned coding agents, about 1.2 GB. They run only in a network namespace with nothing but
# loopback, with an empty environment. Their homes are not in /tmp, which Codex may always write to.
AGENTS_DIR ?= $(CURDIR)/build/agents

$(AGENTS_DIR)/.installed: tests/agents/package.json
	@mkdir -p $(AGENTS_DIR)
	cp $< $(AGENTS_DIR)/package.json
	npm install --prefix $(AGENTS_DIR) --ignore-scripts --no-audit --no-fund
	@touch $@

# A stopped Codex leaves an empty /tmp/.git, which would put later tests inside a repository.
test-agents: sandbox-tools $(AGENTS_DIR)/.installed
	trap 'rmdir /tmp/.git 2>/dev/null || true' EXIT; \
	unshare --net --map-root-user env -i LANG=C.UTF-8 AGENTS_DIR=$(AGENTS_DIR) \
	  PATH="$(abspath $(BIN)):$$PATH:/usr/sbin:/sbin" sh -c 'ip link set lo up && exec "$$@"' sh \
	  python -m pytest -m slow --timeout=300 --basetemp $(AGENTS_DIR)/tmp tests/agents

# sandbox-runtime, which needs Node.js. Without it its tests skip.
SRT_DIR := $(VENV)/srt

sandbox-tools: $(READY)
	@if [ ! -e $(SRT_DIR)/node_modules/.bin/srt ] && command -v npm >/dev/null && \
	  node -e 'process.exit(+(parseInt(process.versions.node) < 26))'; then \
	  npm install --prefix $(SRT_DIR) --ignore-scripts --no-audit --no-fund @anthropic-ai/sandbox-runtime@0.0.84; fi

# What the tests of pull requests need, about 800 MB. Without it they skip, and say so.
FORGE_DIR := $(VENV)/forge

forge-tools: $(READY)
	@if command -v micromamba >/dev/null && [ ! -e $(FORGE_DIR)/gitea/bin/gitea ]; then \
	  micromamba create -q -y -p $(abspath $(FORGE_DIR))/gitea -c conda-forge gitea=1.25; fi
	@if command -v npm >/dev/null && [ ! -e $(FORGE_DIR)/node_modules/@octokit/openapi ]; then \
	  npm install --prefix $(FORGE_DIR) --ignore-scripts --no-audit --no-fund @octokit/openapi@24.0.0; fi

# The fuzzer has no wheel for every Python; without it the fuzzing tests skip themselves.
$(VENV)/.fuzz: $(READY)
	@$(call install,.[http-fuzz])
	@$(PIP) install --editable '.[fuzz]' || echo "no fuzzer for this Python: not fuzzed" >&2
	@touch $@

# Tests are handed out one by one and in order, so that the campaigns come last (tests/tiers.py).
# A separate cache, so that `pytest --last-failed` reruns only the other tiers.
LONG = --dist load --maxschedchunk=1 --timeout=3600 --ignore=tests/mutants \
  -o cache_dir=.pytest_cache/$@ --junit-xml=reports/$@.xml

# Leaves out what has passed in an interrupted or failed run of the same source. The newest packages
# come first, so a run that resumes has tried them. SLICE=n runs one part, and keeps the record.
slow: $(FRAMEWORKS) $(VENV)/.fuzz forge-tools sandbox-tools
	@test -e .slow/passed || $(MAKE) --no-print-directory newest-packages
	$(PYTEST) $(LONG) -m 'slow and not search' --resume=.slow/passed \
	  $(if $(RESUME),--resume-after-changes) $(if $(SLICE),--slice=$(SLICE))

# Users get the newest versions of our dependencies, so this tries them in a new environment.
newest-packages: $(RUNS)
	rm -rf $(VENV)/unpinned
	$(MAKE) --no-print-directory VENV=$(VENV)/unpinned PINS= test

# Resumes if interrupted. TARGETS='wire manifest' selects some decoders.
fuzz: $(VENV)/.fuzz
	$(BIN)/python -m tests.fuzz --all $(TARGETS)

breaks: $(READY)
	$(PYTEST) -m slow tests/mutants

# Not part of `make test`, whose run time it would double. The uncovered lines are printed too.
COVERING := tests/crdt tests/capability tests/vectors tests/mesh/engine tests/mesh/replica \
  tests/mesh/gossip tests/mesh/storage tests/mesh/worknode tests/mesh/channel tests/mesh/node \
  tests/attack tests/crash tests/worst tests/replay tests/fuzz tests/mesh/worker tests/nights

coverage: $(READY)
	@mkdir -p reports/coverage
	$(BIN)/python -m coverage run -m pytest --hypothesis-profile=few $(COVERING)
	@$(BIN)/python -m tests.covered

# The first run takes hours, and resumes if interrupted. PACKAGES=crdt selects one package.
$(VENV)/.mutants: $(READY)
	@$(PIP) install --editable '.[mutants]'
	@touch $@

mutants: $(VENV)/.mutants
	@$(BIN)/python -m tests.mutants $(PACKAGES)

# The simulator's count resumes. A changed source gets a new count, and the old one is kept.
NEW_SEED = $$($(BIN)/python -c 'import secrets; print(secrets.randbits(32))')

seeds: $(FRAMEWORKS) $(VENV)/.fuzz forge-tools sandbox-tools
	MESH_SIM_SEED=$${MESH_SIM_SEED:-$(NEW_SEED)} $(PYTEST) $(LONG) -m 'search or hypothesis' \
	  --hypothesis-profile=search --minutes=$(MINUTES)
	$(BIN)/python -m simulations.tally $(if $(MOST),--most $(MOST))

SEED     ?= 1
DURATION ?= 600

# `python -m tests.soak --help` lists what SOAK_OPTIONS may have.
soak: $(READY)
	$(BIN)/python -m tests.soak --seed $(SEED) --duration $(DURATION) $(SOAK_OPTIONS)

# The libraries for comparison are installed only here, since development does not need them.
bench: $(READY)
	$(PIP) install --editable '.[bench]'
	$(BIN)/python -m tests.bench $(QUESTIONS)

# Needs no network. `make test-full` also builds the docs, and fails on a broken link.
docs: $(READY)
	@NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict --quiet
	@echo "reports/docs/index.html"

clean:
	rm -rf build dist reports .run .mypy_cache .ruff_cache .pytest_cache .hypothesis htmlcov
	rm -f .coverage .coverage.*
	find . -path ./$(VENV) -prune -o -name __pycache__ -type d -prune -exec rm -rf {} +

distclean: clean
	rm -rf $(VENV)

# The commands of this project, the same for people and for CI. `make run` and `make test` set
# everything up by themselves: a virtual environment in .venv, filled from requirements/*.lock.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
PIP := $(BIN)/python -m pip install --quiet --disable-pip-version-check
STAND_INS := requirements/stand-ins.txt
# Many containers set this. The tests start hundreds of processes, and each would compile the project again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: run test test-half-1 test-half-2 test-all test-alone test-simulated test-rest test-long test-versions docs reference check lint format types imports simulate simulate-server simulate-founders simulate-content mutants model crash-images go-peers interop interop-cluster other-libp2p chaos chaos-content fuzz bench bench-embedding install-check deploy-check picture lock clean always

run: $(VENV)/.run
	@$(BIN)/python examples/demo $(ARGS)

# The quick tests that need only Python. The markers are explained in pyproject.toml.
NOT_QUICK := slow or go or root or tlc or ipfs_cluster
QUICK_TESTS := $(BIN)/python -m pytest -q -m "not ($(NOT_QUICK) or long)"
test: $(VENV)/.test
ifdef ARGS
	@$(QUICK_TESTS) -o testpaths=tests/unit $(ARGS)
else
	@echo "Testing in two processes. Each prints its result when it ends ..."
	@$(MAKE) --no-print-directory --jobs=2 $(IN_ORDER) test-half-1 test-half-2
endif

# The two halves of `make test`. Workers of xdist would each collect all tests, and report each case to a third process.
# The make of macOS is too old to keep their output apart.
IN_ORDER := $(if $(filter output-sync,$(.FEATURES)),--output-sync)
FIRST_HALF := $(addprefix tests/unit/,keys pinstate raft_over_libp2p node/consensus node/tracker node/rpc)
test-half-1: $(VENV)/.test
	@$(QUICK_TESTS) $(FIRST_HALF)
test-half-2: $(VENV)/.test
	@$(QUICK_TESTS) tests/unit $(addprefix --ignore=,$(FIRST_HALF))

# All other tests but those of interop-cluster and test-long: slow ones, Go peers, real daemons, faults, crash images,
# the model checker.
SLOW_TESTS := $(BIN)/python -m pytest -m "($(NOT_QUICK)) and not (ipfs_cluster or alone or long)"
# Many tests wait for timers, so two cores need three workers. With four, daemons on a slow machine miss their deadlines.
WORKERS := -n 3 --dist worksteal
test-all: $(VENV)/.dev
ifdef ARGS
	@$(SLOW_TESTS) $(WORKERS) $(ARGS)
else
	@$(MAKE) --no-print-directory test-alone
	@$(MAKE) --no-print-directory --jobs=2 $(IN_ORDER) test-simulated test-rest
endif

# The three parts of `make test-all`.
ALONE := tests/scenarios/content/test_tasks.py tests/system/hostile tests/system/interop_cluster/test_slow_link.py \
  tests/system/interop_cluster/test_replacement.py
SIMULATED := tests/scenarios $(addprefix tests/simulation/,content core founders server)
test-alone: $(VENV)/.dev
	@$(BIN)/python -m pytest -m "alone and not long" $(ALONE)
# These tests have a virtual clock, so they can use the moments in which real daemons leave a core idle.
# Their timeout only detects a hang, and must allow for the low priority.
test-simulated: $(VENV)/.dev
	@nice $(SLOW_TESTS) -q --timeout=600 $(SIMULATED)
test-rest: $(VENV)/.dev
	@$(SLOW_TESTS) $(WORKERS) $(addprefix --ignore=,$(SIMULATED))

# Further seeds and further combinations of the tests above and of interop-cluster. It runs every night.
test-long: $(VENV)/.dev
	@$(BIN)/python -m pytest -n 2 --dist loadfile -m "long and not alone" $(ARGS)
	@$(if $(ARGS),:,$(BIN)/python -m pytest -m "long and alone" $(ALONE))

# The quick tests on Python 3.14 and 3.15, the unit tests at the lower bounds of pyproject.toml, and the contract
# with Kubo on the managed build and on old and new releases. Downloads them, and needs go.
# ARGS=--help lists the runs.
test-versions: $(VENV)/.dev
	@$(BIN)/python -m tests.project.versions $(ARGS)

# The documentation with the API reference.
docs: $(VENV)/.dev
	@$(BIN)/sphinx-build --quiet --fail-on-warning -c docs . build/html
	@echo "Open build/html/docs/index.html"

# The pages of docs/reference, from the settings, the commands and the OpenAPI files.
reference: $(VENV)/.dev
	@$(BIN)/python -m docgen

check: lint types imports

lint: $(VENV)/.dev
	@$(BIN)/ruff format --check .
	@$(BIN)/ruff check .

format: $(VENV)/.dev
	@$(BIN)/ruff format .
	@$(BIN)/ruff check --fix .

types: $(VENV)/.dev
	@$(BIN)/mypy

imports: $(VENV)/.dev
	@$(BIN)/lint-imports
	@$(BIN)/deptry .

# Many seeded worlds, on all cores; SEEDS=n, a range: SEEDS=1000-1999, or fresh ones for HOURS=n.
# Replay one: python -m tests.simulation.core --seed N.
SEEDS ?= 200
simulate: $(VENV)/.dev
	@$(BIN)/python -m tests.simulation.core $(if $(HOURS),--hours $(HOURS),--seeds $(SEEDS)) $(ARGS)

# Whole servers through the public API, with lost folders; SEEDS as above.
# Replay one: python -m tests.simulation.server --seed N.
simulate-server: $(VENV)/.dev
	@$(BIN)/python -m tests.simulation.server --seeds $(SEEDS) $(ARGS)

# Peers that have only a list of founders, with lost keys; SEEDS as above.
# Replay one: python -m tests.simulation.founders --seed N.
simulate-founders: $(VENV)/.dev
	@$(BIN)/python -m tests.simulation.founders --seeds $(SEEDS) $(ARGS)

# Members with a model of Kubo; SEEDS as above. ARGS=--faults runs the seeded faults instead.
# Replay one: python -m tests.simulation.content --seed N.
simulate-content: $(VENV)/.dev
	@$(BIN)/python -m tests.simulation.content --seeds $(SEEDS) $(ARGS)

# Raft in TLA+, within bounds and then at random; FULL=1: larger ones. Needs java and mvn.
model: $(VENV)/.dev
	@$(BIN)/python -m tests.simulation.model

# The numbered list of seeded faults: each must be caught by a checker it names. FULL=1 lets dice search
# 20 000 seeds for those that a scenario or a transcript shows (hours).
mutants: $(VENV)/.dev
	@$(BIN)/python -m tests.simulation.core.mutants $(if $(FULL),--seeds 20000) $(ARGS)

# The data folder crashed at every moment of random workloads, in every way a disk may leave it.
IMAGES ?= 100000
crash-images: $(VENV)/.dev
	@$(BIN)/python -m tests.unit.raft_over_libp2p.storage --images $(IMAGES) $(ARGS)

# The Go programs of the tests. A test that finds its program missing builds it, too. Needs go.
go-peers:
	@$(PYTHON) -m tests.support.processes.go_build

# Clusters of Go and Python peers; the last line counts the cases. FULL=1: all of the matrix. Needs go.
interop: $(VENV)/.dev
	@$(BIN)/python -m tests.system.interop $(if $(FULL),--full) -n 2 --dist worksteal $(ARGS)

# Clusters of IPFS Cluster's daemons and ours, each with an IPFS daemon; the last line counts the cases.
# Needs root and go.
interop-cluster: $(VENV)/.dev
	@$(BIN)/python -m tests.system.interop_cluster -n 3 --dist loadfile -m "not (alone or long)" $(ARGS)

# Our host against go-libp2p and js-libp2p. It runs every night. Needs go and Node.js, and downloads npm packages.
other-libp2p: $(VENV)/.dev
	@$(BIN)/python -m pytest tests/system/other_libp2p/check_peers.py $(ARGS)

# Clusters of real peers under faults, judged by porcupine. Needs root, network namespaces and go.
MINUTES ?= 10
chaos: $(VENV)/.dev
	@$(BIN)/python -m tests.system.chaos --minutes $(MINUTES) $(ARGS)

# Five real peers with Kubo under uploads, moves, kills, lost machines and damaged blocks. Needs root and go.
# ARGS=--managed runs managed members on small disks.
chaos-content: $(VENV)/.dev
	@$(BIN)/python -m tests.system.content_chaos --minutes $(MINUTES) $(ARGS)

# Every decoder, guided by coverage; needs atheris (the command says how). TARGET=name, SECONDS=n each.
TARGET ?= all
SECONDS ?= 60
fuzz: $(VENV)/.dev
	@$(BIN)/python -m tests.simulation.fuzz $(TARGET) --seconds $(SECONDS)
	@[ "$(TARGET)" != all ] || $(BIN)/python -m tests.simulation.fuzz.against_go --seconds $(SECONDS)

# Ours, Go and PySyncObj side by side; updates the pages with figures. QUICK=1: small sizes, and no update.
# Needs go, and root for the parts with a router. ARGS=--help lists the parts.
bench: $(VENV)/.bench
	@$(BIN)/python -m benchmarks $(if $(QUICK),--quick) $(ARGS)

# A key-value store from trio, asyncio and threads, against PySyncObj. Needs only Python.
bench-embedding: $(VENV)/.bench
	@$(BIN)/python -m benchmarks.embedding $(if $(QUICK),--quick) $(ARGS)

# The commands of docs/install.md, from a clone, a wheel and a git URL, and `make run`.
# Downloads Pythons, Kubo and the dependencies. FULL=1: each command on each Python.
install-check: $(VENV)/.dev
	@$(BIN)/python -m pytest -n 2 --dist worksteal $(if $(FULL),,-m "not long") tests/project/packaging/check_install.py $(ARGS)

# The files of packaging/ under real systemd, Compose and Kubernetes; the last line counts the cases. Needs root.
deploy-check: $(VENV)/.dev
	@$(BIN)/python -m tests.system.deploy $(ARGS)

# The README's picture, from a cluster that runs for five minutes. Needs chromium.
picture: $(VENV)/.dev
	@PYTHONPATH=examples/demo $(BIN)/python -m tests.system.browser.picture docs/images/status-page.png

# The lock files: every package with its version and hashes. Needs uv (https://docs.astral.sh/uv).
# A package is left out where it has a stand-in. ARGS=--upgrade takes the newest releases up to `exclude-newer`.
LOCK := grep -v '^\./' $(STAND_INS) | uv pip compile --quiet --universal --generate-hashes --overrides - \
  --no-emit-find-links --no-emit-index-url --no-annotate --custom-compile-command 'make lock' --python-version 3.14 \
  --no-emit-package coincurve --no-emit-package miniupnpc $(ARGS)
lock:
	$(LOCK) --group build pyproject.toml -o requirements/run.lock
	$(LOCK) --group dev pyproject.toml -o requirements/dev.lock
	$(LOCK) --group test --constraint requirements/dev.lock pyproject.toml -o requirements/test.lock
	$(LOCK) --group bench --constraint requirements/dev.lock -o requirements/bench.lock

# A failed set-up, an upgrade of the system's Python or a move of the clone leaves an environment that does not
# import this folder's code. Everything is then installed again.
IS_USABLE := $(shell $(BIN)/python -I -c 'import importlib.util, os, pip; \
  print("yes" * os.path.samefile(importlib.util.find_spec("keys").origin, "keys/__init__.py"))' 2>/dev/null)
$(VENV)/pyvenv.cfg: $(if $(IS_USABLE),,always)
	@$(SHELL) packaging/prepare-venv.sh $(PYTHON) $(VENV)
	@rm -f $(VENV)/.run $(VENV)/.test $(VENV)/.dev $(VENV)/.bench
	@touch $@

# Installs the lock file that is the rule's first prerequisite, then the stand-ins and the project.
define install
@echo "Setting up $(VENV): downloading the packages named in $< ..."
@$(PIP) --no-deps --require-hashes -r $< $(1) && $(PIP) --no-deps --no-build-isolation -r $(STAND_INS) -e . || { \
  echo "pip could not fill $(VENV), and its cause is above. After a failed download or a full disk, run make again." \
    "If pip tried to compile a package, this system or Python has no wheel for it: see docs/install.md#platforms," \
    "or name another Python (make clean; make PYTHON=python3.14)." >&2; \
  exit 1; }
@rm -f $(VENV)/.unfinished
endef
INSTALL_INPUTS := pyproject.toml $(STAND_INS) $(shell find packaging/stand_ins -name '*.py' -o -name '*.toml')

$(VENV)/.run: requirements/run.lock $(INSTALL_INPUTS) $(VENV)/pyvenv.cfg
	$(call install)
	@touch $@

# Most modules of these packages are never imported, so Python compiles each at its first use.
$(VENV)/.test: requirements/test.lock $(INSTALL_INPUTS) $(VENV)/pyvenv.cfg
	$(call install,--no-compile)
	@touch $@ $(VENV)/.run

$(VENV)/.dev: requirements/dev.lock $(INSTALL_INPUTS) $(VENV)/pyvenv.cfg
	$(call install,--no-compile)
	@# libp2p pulls in trio-typing, whose outdated stubs would hide trio's own types from mypy.
	@rm -rf $(VENV)/lib/python*/site-packages/trio-stubs
	@touch $@ $(VENV)/.test $(VENV)/.run

$(VENV)/.bench: requirements/bench.lock $(VENV)/.dev
	@echo "Adding matplotlib to .venv: downloading the packages named in requirements/bench.lock ..."
	@$(PIP) --no-deps --require-hashes -r requirements/bench.lock
	@touch $@

clean:
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .hypothesis dist build

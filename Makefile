# The commands of this project, the same for people and for CI. `make run` and `make test` set
# everything up by themselves: a virtual environment in .venv, filled from requirements/*.lock.
# `make help` prints each `##@` heading, and the `##` text of each target. A target without that text is internal.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
PIP := $(BIN)/python -m pip install --quiet --disable-pip-version-check
STAND_INS := requirements/stand-ins.txt
# Many containers set this. The tests start hundreds of processes, and each would compile the project again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: run help clean test test-all interop-cluster test-long test-versions check lint types imports format \
  simulate simulate-server simulate-founders simulate-content mutants model crash-images fuzz \
  go-peers interop other-libp2p chaos chaos-content install-check deploy-check docs reference picture lock \
  bench bench-embedding test-half-1 test-half-2 test-alone test-simulated test-rest always

##@ Start

run: $(VENV)/.run ## Run the demo. This is the default target.
	@$(BIN)/python examples/demo $(ARGS)

help: ## List the targets. Most of them pass ARGS="..." to their program.
	@awk -F ':.*## ' '/^##@ / {print gap substr($$0, 5); gap = "\n"} /^[a-z0-9-]+:.*## / {printf "  %-18s %s\n", $$1, $$2}' Makefile

clean: ## Delete .venv, the tools' caches, dist and build.
	rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .hypothesis dist build

##@ Test

# The markers are explained in pyproject.toml.
NOT_QUICK := slow or go or root or tlc or ipfs_cluster
QUICK_TESTS := $(BIN)/python -m pytest -q -m "not ($(NOT_QUICK) or long)"
test: $(VENV)/.test ## Run the quick unit tests. Needs only Python.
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

SLOW_TESTS := $(BIN)/python -m pytest -m "($(NOT_QUICK)) and not (ipfs_cluster or alone or long)"
# Many tests wait for timers, so two cores need three workers. With four, daemons on a slow machine miss their deadlines.
WORKERS := -n 3 --dist worksteal
test-all: $(VENV)/.dev ## Run the slow tests: documents, simulations, Go peers, daemons, faults. Needs root, go and more.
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

interop-cluster: $(VENV)/.dev ## Run IPFS Cluster's daemons and ours, each with a Kubo. Needs root and go.
	@$(BIN)/python -m tests.system.interop_cluster -n 3 --dist loadfile -m "not (alone or long)" $(ARGS)

test-long: $(VENV)/.dev ## Run the further seeds and combinations of the three targets above.
	@$(BIN)/python -m pytest -n 2 --dist loadfile -m "long and not alone" $(ARGS)
	@$(if $(ARGS),:,$(BIN)/python -m pytest -m "long and alone" $(ALONE))

# ARGS=--help lists the runs.
test-versions: $(VENV)/.dev ## Test other Pythons and Kubos, and the lowest dependencies. Downloads them, and needs go.
	@$(BIN)/python -m tests.project.versions $(ARGS)

##@ Check the code

check: lint types imports ## Run lint, types and imports.

lint: $(VENV)/.dev ## Check the format and ruff's rules.
	@$(BIN)/ruff format --check .
	@$(BIN)/ruff check .

types: $(VENV)/.dev ## Check the types with mypy.
	@$(BIN)/mypy

imports: $(VENV)/.dev ## Check the import contracts and the declared dependencies.
	@$(BIN)/lint-imports
	@$(BIN)/deptry .

format: $(VENV)/.dev ## Format the code, and fix what ruff can fix.
	@$(BIN)/ruff format .
	@$(BIN)/ruff check --fix .

##@ Simulate (SEEDS=200 or SEEDS=1000-1999 chooses the seeds of the first four)

# The README.md of each simulation says how to replay one seed.
SEEDS ?= 200
simulate: $(VENV)/.dev ## Simulate the Raft core on all cores. HOURS=n takes fresh seeds for n hours.
	@$(BIN)/python -m tests.simulation.core $(if $(HOURS),--hours $(HOURS),--seeds $(SEEDS)) $(ARGS)

simulate-server: $(VENV)/.dev ## Simulate whole servers through the public API, with lost folders.
	@$(BIN)/python -m tests.simulation.server --seeds $(SEEDS) $(ARGS)

simulate-founders: $(VENV)/.dev ## Simulate peers that have only a list of founders, with lost keys.
	@$(BIN)/python -m tests.simulation.founders --seeds $(SEEDS) $(ARGS)

simulate-content: $(VENV)/.dev ## Simulate members with a model of Kubo. ARGS=--faults runs the seeded faults.
	@$(BIN)/python -m tests.simulation.content --seeds $(SEEDS) $(ARGS)

# FULL=1 searches 20 000 seeds for the faults that a scenario or a transcript shows. That takes hours.
mutants: $(VENV)/.dev ## Check that each seeded fault of Raft is caught by a checker that it names.
	@$(BIN)/python -m tests.simulation.core.mutants $(if $(FULL),--seeds 20000) $(ARGS)

model: $(VENV)/.dev ## Check Raft in TLA+. FULL=1 takes larger bounds. Needs java and mvn.
	@$(BIN)/python -m tests.simulation.model

IMAGES ?= 100000
crash-images: $(VENV)/.dev ## Crash the data folder at every moment of random workloads, for IMAGES=n images.
	@$(BIN)/python -m tests.unit.raft_over_libp2p.storage --images $(IMAGES) $(ARGS)

TARGET ?= all
SECONDS ?= 60
fuzz: $(VENV)/.dev ## Fuzz each decoder, or TARGET=name, for SECONDS=n. Needs atheris, and says how to get it.
	@$(BIN)/python -m tests.simulation.fuzz $(TARGET) --seconds $(SECONDS)
	@[ "$(TARGET)" != all ] || $(BIN)/python -m tests.simulation.fuzz.against_go --seconds $(SECONDS)

##@ Test with real processes

go-peers: ## Build the Go programs of the tests. A test also builds a missing one. Needs go.
	@$(PYTHON) -m tests.support.processes.go_build

interop: $(VENV)/.dev ## Run clusters of Go and Python peers. FULL=1 takes the whole matrix. Needs go.
	@$(BIN)/python -m tests.system.interop $(if $(FULL),--full) -n 2 --dist worksteal $(ARGS)

other-libp2p: $(VENV)/.dev ## Test our host against go-libp2p and js-libp2p. Needs go and Node.js, and uses npm.
	@$(BIN)/python -m pytest tests/system/other_libp2p/check_peers.py $(ARGS)

MINUTES ?= 10
chaos: $(VENV)/.dev ## Check that peers under faults stay linearisable, for MINUTES=n. Needs root and go.
	@$(BIN)/python -m tests.system.chaos --minutes $(MINUTES) $(ARGS)

# ARGS=--managed runs managed members on small disks.
chaos-content: $(VENV)/.dev ## Check that peers with Kubo keep content under faults, for MINUTES=n. Needs root and go.
	@$(BIN)/python -m tests.system.content_chaos --minutes $(MINUTES) $(ARGS)

# FULL=1 runs each command on each Python.
install-check: $(VENV)/.dev ## Run the commands of docs/install.md. Downloads Pythons, Kubo and the dependencies.
	@$(BIN)/python -m pytest -n 2 --dist worksteal $(if $(FULL),,-m "not long") tests/project/packaging/check_install.py $(ARGS)

deploy-check: $(VENV)/.dev ## Run the files of packaging/ under systemd, Compose and Kubernetes. Needs root.
	@$(BIN)/python -m tests.system.deploy $(ARGS)

##@ Generate files

docs: $(VENV)/.dev ## Build the documentation with the API reference, in build/html.
	@$(BIN)/sphinx-build --quiet --fail-on-warning -c docs . build/html
	@echo "Open build/html/docs/index.html"

reference: $(VENV)/.dev ## Write the pages of docs/reference from the settings, the commands and the OpenAPI files.
	@$(BIN)/python -m docgen

picture: $(VENV)/.dev ## Take the README's picture of a running cluster. Needs chromium.
	@PYTHONPATH=examples/demo $(BIN)/python -m tests.system.browser.picture docs/images/status-page.png

# A package is left out where it has a stand-in. The newest releases are those up to `exclude-newer`.
LOCK := grep -v '^\./' $(STAND_INS) | uv pip compile --quiet --universal --generate-hashes --overrides - \
  --no-emit-find-links --no-emit-index-url --no-annotate --custom-compile-command 'make lock' --python-version 3.14 \
  --no-emit-package coincurve --no-emit-package miniupnpc $(ARGS)
lock: ## Write requirements/*.lock. ARGS=--upgrade takes the newest releases. Needs uv.
	$(LOCK) --group build pyproject.toml -o requirements/run.lock
	$(LOCK) --group dev pyproject.toml -o requirements/dev.lock
	$(LOCK) --group test --constraint requirements/dev.lock pyproject.toml -o requirements/test.lock
	$(LOCK) --group bench --constraint requirements/dev.lock -o requirements/bench.lock

##@ Measure (QUICK=1 takes small sizes, and changes no page)

# The parts with a router need root. ARGS=--help lists the parts.
bench: $(VENV)/.bench ## Compare us with Go and PySyncObj, and update the figures. Needs go, and partly root.
	@$(BIN)/python -m benchmarks $(if $(QUICK),--quick) $(ARGS)

bench-embedding: $(VENV)/.bench ## Compare a key-value store on trio, asyncio and threads with PySyncObj.
	@$(BIN)/python -m benchmarks.embedding $(if $(QUICK),--quick) $(ARGS)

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

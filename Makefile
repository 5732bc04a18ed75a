# docs/contributing/make-targets.md describes each target. `make` lists those with a comment after ##.
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.NOTPARALLEL:
MAKEFLAGS += --no-print-directory
unexport PYTHONDONTWRITEBYTECODE # otherwise each process that the tests start compiles hacore again
.PHONY: help setup run check-quick check check-changed check-long confirm-proof mutants code-mutants slips table-edits faults test lint types test-quick test-models test-safety test-membership test-changed test-failover test-basic test-all part-code part-protocol part-processes part-daemons part-timed part-machines part-engines part-sites part-kernels search coverage test-deploy test-guides test-engines test-packages test-etcd test-vm sites deb benchmark benchmark-speed comparison soak diagrams pages docs recording screenshots format audit clean constraints

BIN := .venv/bin
PYTEST := $(BIN)/pytest --dist loadfile --no-loadscope-reorder
SHORT := not slow and not vm and not search
PIP_QUIETLY := -qq --disable-pip-version-check

help:
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-8s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
	@echo "The other targets are in docs/contributing/make-targets.md."

setup: .venv/stamp
	@:

run: .venv/run-stamp ## Check the protocol quickly, draw the diagrams, show a failover
	@echo "Checking the protocol ..." && $(BIN)/hacore protocol check --quick --quiet
	@echo "Drawing the diagrams ..." && $(BIN)/hacore protocol diagram
	@echo "Starting a local cluster ..." && $(BIN)/hacore local demo

check-quick: setup
	@$(BIN)/hacore protocol check --quick $(CHECK_OPTIONS)

check: setup mutants ## Check the protocol in full, in some minutes
	@$(BIN)/hacore protocol check $(CHECK_OPTIONS)
	@$(BIN)/hacore protocol check --quick --upgrade $$(ls -v spec/releases/*.json | tail -n 1) $(CHECK_OPTIONS)
	@$(BIN)/python -m tools.checked_inputs model --write

check-changed: setup
	@$(BIN)/python -m tools.checked_inputs model || $(MAKE) check

check-long: setup
	@$(BIN)/hacore protocol check --long

confirm-proof: setup
	@rm -rf build/proof
	@$(BIN)/hacore protocol prove --quiet --no-cache --smtlib build/proof
	@$(BIN)/python tools/confirm_proof.py build/proof

mutants: setup
	@$(BIN)/hacore protocol mutants

code-mutants: setup
	@PYTHONHASHSEED=0 $(BIN)/python -m tools.mutation $(MODULES)

slips: setup
	@PYTHONHASHSEED=0 $(BIN)/python -m tools.mutation.slips $(OPTIONS)

table-edits: setup
	@$(BIN)/python -m tools.table_edits $(EDITS)

faults: setup
	@$(BIN)/hacore sim faults --seeds 500 --minutes 1440

# The failover mostly waits, so the linters begin meanwhile, at a priority that leaves its deadlines alone.
test: setup ## Check style and types, run the quick tests, fail over once
	@nice -n 19 $(MAKE) lint types & $(MAKE) test-failover test-quick; tested=$$?; wait $$! && exit $$tested

lint: setup
	@$(BIN)/ruff check
	@$(BIN)/ruff format --check
	@$(BIN)/lint-imports --no-logo --no-cache
	@$(BIN)/python -m tools.trusted_base

# No --num-workers: mypy 2.4 gives its workers 3 s to start, and fails with an internal error on a busy machine.
types: setup
	@$(BIN)/mypy

QUICK := -n 2 -m "not thorough and $(SHORT) and not timed" --no-trace-check
MODEL_TESTS := tests/simulation tests/model_check tests/replay

test-quick: setup
	@$(PYTEST) $(QUICK) $(addprefix --ignore ,tests/system $(MODEL_TESTS))

test-models: setup
	@$(PYTEST) $(QUICK) $(MODEL_TESTS)

# tools.safety_check records which functions these tests call. That makes simulations three times slower.
SAFETY_TESTS := $(addprefix tests/unit/,core interlock linux node services test_plugins.py admin/cli/test_data_checks.py admin/cli/test_holds.py) \
	$(addprefix tests/system/,services linux watchdogs test_fence_agents.py stores/test_stores.py proxmox/test_pmxcfs_store.py) \
	$(patsubst %,tests/system/runtime/test_%.py,copy_finder end_finder fencing_workers peer_devices peers reboot replicas safety_tasks service_killer watchdog_mux workers) \
	$(patsubst %,tests/system/proxmox/test_proxmox_%.py,locks_and_disks resource) \
	$(patsubst %,tests/system/etcd/test_%.py,admin departure forced_member) \
	$(patsubst %,tests/simulation/daemons/test_%.py,evacuation power_on timer_waits)
# `make test` runs the first two, which are slow with the tracer. The others test nothing that safety rests on.
NO_SAFETY_TESTS := $(patsubst %,tests/unit/core/protocol/test_%.py,stepper tables) \
	$(patsubst %,tests/system/services/test_%.py,checks documented_agents plugin_example secret_bytes unit_secrets)
# These files have no quick test. The two that are left out take long, and are about availability.
THOROUGH_SIMULATIONS = $(filter-out %/test_extended_stops.py %/test_remedies.py,$(shell grep -l '^pytestmark.*mark.thorough' tests/simulation/daemons/*.py))
TRACED := -n 4 -m "(safety or not thorough) and $(SHORT) and not timed" --no-trace-check

test-safety: setup
	@$(BIN)/python -m tools.safety_check $(PYTEST) $(TRACED) $(SAFETY_TESTS) $(addprefix --ignore ,$(NO_SAFETY_TESTS)); traced=$$?; \
	$(PYTEST) -n 2 -m "$(SHORT) and not timed" --no-trace-check $(TLC_TESTS)/test_core_spec.py $(THOROUGH_SIMULATIONS) && exit $$traced

test-membership: setup
	@$(PYTEST) -n 2 -m "$(SHORT)" tests/simulation/membership
	@$(BIN)/python -m tools.checked_inputs membership --write

test-changed: setup
	@$(BIN)/python -m tools.checked_inputs membership || $(MAKE) test-membership

test-failover: setup
	@$(PYTEST) tests/test_failover.py

test-basic: setup
	@$(PYTEST) tests/system -m basic

test-all: ## Run all tests, in some hours; as root, it installs the programs that they need
	@.ci/run $(or $(addprefix part-,$(PARTS)),all)

# Its parts. Each can run alone, and should take at most 40 minutes on two cores.
PART := $(PYTEST) --timeout 900
TESTS := not search and not timed and not vm
TLC_TESTS := tests/system/model_check
PROTOCOL_TESTS := tests/model_check tests/pve tests/conformance tests/replay $(TLC_TESTS)
SITE_TESTS := tests/system/sites
DAEMON_TESTS := $(addprefix tests/system/,runtime blackbox)
MACHINE_TESTS := $(addprefix tests/system/,deploy guides)
ENGINE_TESTS := $(addprefix tests/system/,engines packages)

part-code: lint types
	@$(PART) -n 2 -m "$(TESTS)" $(addprefix --ignore ,tests/system $(PROTOCOL_TESTS))

part-protocol: check
	@$(PART) -n 2 -m "$(TESTS)" $(PROTOCOL_TESTS)

part-processes: setup
	@$(PART) -n 2 -m "$(TESTS)" tests/system $(addprefix --ignore ,$(TLC_TESTS) $(SITE_TESTS) $(DAEMON_TESTS) $(MACHINE_TESTS) $(ENGINE_TESTS))

part-daemons: setup
	@$(PART) -n 2 -m "$(TESTS)" $(DAEMON_TESTS)

part-timed: setup
	@$(PART) -m "timed and not search and not vm"

part-machines: setup
	@$(PART) -n 2 -m "$(TESTS)" $(MACHINE_TESTS)

part-engines: setup
	@$(PART) -n 2 -m "$(TESTS)" $(ENGINE_TESTS)

part-sites: setup
	@$(PART) -n 2 --dist loadscope -m "$(TESTS)" $(SITE_TESTS)

part-kernels: setup
	@$(PART) -n 2 -m "vm and not search"

search: setup ## Search for faults for MINUTES=60, from where the last search has ended
	@$(BIN)/python -m tools.search --minutes $(or $(MINUTES),60) $(ONLY)

coverage: setup
	@$(PYTEST) -n 2 --ignore tests/system -m "$(SHORT) and not timed" --timeout 900 --cov --cov-report term --cov-report html

test-deploy: setup
	@$(BIN)/pytest -m slow --timeout 1800 tests/system/deploy --ignore tests/system/deploy/test_upgrade_etcd_page.py

test-guides: setup
	@$(BIN)/pytest -m slow tests/system/guides

test-engines: setup
	@$(BIN)/pytest -n 2 -m slow tests/system/engines

test-packages: setup
	@$(BIN)/pytest -m slow tests/system/packages

test-etcd: setup
	@tools/build-etcd.sh
	@$(BIN)/pytest -m search --timeout 3600 tests/searches/test_etcd_releases.py tests/system/deploy/test_upgrade_etcd_page.py

test-vm: setup
	@$(BIN)/pytest -m vm --timeout 3600

JOBS := 2
sites: setup
	@$(BIN)/pytest -v -n $(JOBS) --dist loadscope --no-loadscope-reorder -m slow $(SITE_TESTS) $(if $(CELLS),-k "$(CELLS)")

deb: ## Build the package for Debian 12 and 13 into dist/
	@tools/build-deb.sh

benchmark: setup
	@$(BIN)/python -m benchmarks.pacemaker $(OPTIONS)

benchmark-speed: setup
	@$(BIN)/python -m benchmarks.pacemaker.speed $(OPTIONS)

comparison: setup
	@$(BIN)/python -m benchmarks.comparison $(OPTIONS)

soak: setup
	@$(BIN)/python -m benchmarks.soak $(MINUTES)

diagrams: setup
	@$(BIN)/hacore protocol diagram
	@$(BIN)/hacore protocol check --quick --only explore --tables docs/examples/no_fencing.py --svg docs/counterexample.svg \
		> /dev/null; test $$? = 12

pages: setup
	@$(BIN)/python -m tools.pages.reference
	@$(BIN)/python -m tools.pages.assumptions
	@$(BIN)/python -m tools.pages.fence_agents
	@$(BIN)/python -m tools.pages.pve_deviations

docs: pages ## Build the documentation as a website: build/docs/index.html
	@$(BIN)/sphinx-build -q -W --keep-going -c docs . build/docs
	@echo build/docs/index.html

recording: setup
	@$(BIN)/python tools/record_failover.py

screenshots: setup
	@$(BIN)/python -m tools.screenshots

format: setup ## Format the code, and apply automatic fixes
	@$(BIN)/ruff check --fix
	@$(BIN)/ruff format

# With --strict, pip-audit also fails if it has no data about a dependency.
audit: setup
	@dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && $(BIN)/python -m venv "$$dir" && \
	"$$dir/bin/pip" install $(PIP_QUIETLY) pip-audit && "$$dir/bin/pip-audit" --strict --no-deps --disable-pip -r constraints.txt

clean:
	@rm -rf .venv .mypy_cache .ruff_cache .pytest_cache .hypothesis .coverage build dist
	@find . -name __pycache__ -type d -prune -exec rm -rf {} +

constraints: setup
	@$(BIN)/uv pip compile -q pyproject.toml --extra dev --universal --python-version 3.11.2 --upgrade --no-annotate \
		--custom-compile-command 'make constraints' -o constraints.txt

# uv needs a fifth of pip's time. But it ignores pip's configuration, so pip installs if that names an index or a proxy, or if uv fails.
PINNED = -e '.[$(EXTRAS)]' -c constraints.txt
WITH_PIP = $(BIN)/pip install $(PIP_QUIETLY) --no-compile $(PINNED)
WITH_UV = ! $(BIN)/pip config list | grep -q -e index -e proxy && $(BIN)/pip install $(PIP_QUIETLY) uv -c constraints.txt && \
	$(BIN)/uv pip install -q --python $(BIN)/python $(PINNED)
.venv/stamp: EXTRAS := dev
.venv/run-stamp: EXTRAS := check,diagrams
.venv/stamp .venv/run-stamp: pyproject.toml constraints.txt
	@$(BIN)/pip --version > /dev/null 2>&1 || { python=$$(tools/need.sh) && \
	echo "Setting up .venv with $$("$$python" --version) ..." && "$$python" -m venv --clear .venv; }
	@echo "Installing the packages ..." && \
	{ $(WITH_UV) || $(WITH_PIP); } && touch $@ .venv/run-stamp

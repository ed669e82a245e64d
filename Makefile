# Two commands: `make run` and `make test`. Both set up .venv first: the one with what the program needs,
# the other also with what the quick tests need. `make setup` adds the tools of all other checks.
PYTHON ?= python3.15
VENV := .venv
BIN := $(VENV)/bin
READY := $(VENV)/.ready
QUICK := $(or $(wildcard $(READY)),$(VENV)/.quick)
RUNS := $(or $(wildcard $(QUICK)),$(VENV)/.runs)

.PHONY: setup install run cluster drill test test-slow test-affected test-files measure test-hosts test-machines year check lowest simulate nightly bench lint lint-ui docs lock pin-base image clean dist deb zipapp try-deb try-guide audit

setup: $(READY)

# pip prints only its errors. The locks decide every version, so its warnings are nothing that a user could act on.
PIP_INSTALL := -m pip install --quiet --quiet --disable-pip-version-check

# $(call install,LOCK): the libraries in LOCK, and this program as it is in the clone.
# "compat" is a line in a .pth file. The default, a finder in Python, doubles the start of every process here.
# The locks pin a setuptools that has it, so its warning is nothing that a user could act on.
define install
	@$(PYTHON) -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null || { echo "volstore needs" \
		"Python 3.15 or newer with its venv module, and $(PYTHON) isn't that. Name another one: make PYTHON=PATH ..." >&2; exit 1; }
	$(PYTHON) -m venv $(2) $(VENV)
	$(BIN)/python $(PIP_INSTALL) --require-hashes -r $(1)
	PYTHONWARNINGS='ignore:Compat editable installs' \
		$(BIN)/python $(PIP_INSTALL) --no-deps --no-build-isolation \
		--config-settings editable_mode=compat --editable .
	@touch $@
endef

install: $(RUNS)

$(VENV)/.runs: deploy/local/run.lock pyproject.toml
	@echo "Installing the program's libraries into $(VENV), once."
	$(call install,deploy/local/run.lock,--clear)

# What `make run` has installed stays, as its server may be running. Only an outdated environment is made again.
$(VENV)/.quick: tests/quick.lock pyproject.toml
	@echo "Installing the libraries of the program and of the quick tests into $(VENV), once."
	$(call install,tests/quick.lock,$(if $(wildcard $@),--clear))

$(READY): requirements.lock pyproject.toml
	@echo "Installing the libraries and the tools of all checks into $(VENV), once."
	$(call install,requirements.lock,$(if $(wildcard $(READY)),--clear))

run: $(RUNS)
	@$(BIN)/volstore agent --dev $(ARGS)

# Three servers on this machine; ARGS=--secure makes them and a node by `volstore setup`.
cluster: $(RUNS)
	@$(BIN)/python deploy/local/cluster.py $(ARGS)

# Kills the leader of a throw-away cluster under load: make drill ARGS="--list", ARGS="leader-partition"
drill: $(RUNS)
	@$(BIN)/volstore drill $(ARGS)

# In several processes. Each starts many more, which would compile the whole program again without files of bytecode.
# tests/parts.py says which tests are left to `make test-slow`.
test test-slow measure: export PYTHONDONTWRITEBYTECODE =
test: $(QUICK)
	$(BIN)/python -m tests.quick $(ARGS)

# FILES limits the targets of heavy tests to some files, of which each target takes its own. Of the files for guests,
# only the short scenarios then run.
HOST_FILES = $(filter tests/real_hosts/%,$(FILES))
GUEST_FILES = $(filter tests/machines/%,$(FILES))
SLOW_FILES = $(filter-out $(HOST_FILES) $(GUEST_FILES),$(FILES))

test-slow: $(READY)
	$(BIN)/python -m pytest -n auto --part slow $(SLOW_FILES) $(ARGS)

# The heavy tests that the changes since a commit could have broken, also on hosts and guests: make test-affected BASE=main
test-affected: $(READY)
	@files=$$($(BIN)/python -m tests.affected $(BASE)) && $(MAKE) -s test-files FILES="$$(echo $$files)"

test-files: $(if $(SLOW_FILES),test-slow) $(if $(HOST_FILES),test-hosts) $(if $(GUEST_FILES),test-machines)

# Renews tests/heavy.txt; as root, because a test that skips isn't measured. ARGS=tests/cli measures one folder, and
# ARGS="--part quick" finds the new heavy tests. The two targets below measure their tests with ARGS=--measure.
measure: $(READY)
	$(BIN)/python -m pytest -n auto --measure -m "not nightly" $(ARGS)

# Hosts with a real systemd, dockerd and podman, in namespaces; as root on Debian. The first run builds their root file
# system (1 GB) in ~/.cache/volstore-lab, or in the folder that LAB_CACHE names. Five files run side by side: each
# mostly waits, but more of them would starve their servers and engines on two cores. ARGS='-m ""' adds the long
# walks, which have the marker `nightly`.
test-hosts: export PYTHONDONTWRITEBYTECODE =
test-hosts: $(READY)
	$(BIN)/python -m tests.real_hosts.root
	$(BIN)/python -m pytest -n 5 --dist loadfile $(or $(HOST_FILES),tests/real_hosts) -m "not nightly" $(ARGS)

# Guests of qemu with Debian's own kernel, DRBD, NFS, iSCSI and IPMI; as root on Debian. ARGS="-m short_scenario" runs
# the short scenarios of .ci/run, and ARGS=--resume continues an interrupted run. See tests/machines/README.md.
test-machines: export PYTHONDONTWRITEBYTECODE =
test-machines: $(READY)
	$(BIN)/python -m tests.machines.image
	$(BIN)/python -m pytest $(if $(GUEST_FILES),-m short_scenario $(GUEST_FILES),tests/machines) $(ARGS)

# Overlapping faults and upkeep on three guests, under five laws: make year ARGS="--minutes 90 --seed 1"
year: export PYTHONDONTWRITEBYTECODE =
year: $(READY)
	$(BIN)/python -m tests.machines.year $(ARGS)

# .ci/run installs restic and rclone there.
test-slow measure test-hosts test-machines year nightly: export PATH := $(PATH):$(HOME)/.cache/volstore-programs/bin

# For between two edits: lint, types and the quick tests. AREA is `cluster` or a folder of volstore/, as in
# `make check AREA=hosts/node`. Without it: lint and types of everything, and the tests of core, health, formats and API.
# All tests of the console need a browser, so for AREA=registry/ui it is no failure that none is quick (exit code 5).
SOURCE = $(if $(filter cluster,$(AREA)),cluster,volstore/$(AREA))
TESTS = $(if $(AREA),tests/$(AREA),tests/registry/core tests/registry/health tests/formats tests/registry/api)
check: export PYTHONDONTWRITEBYTECODE =
check: $(READY)
	@test -z "$(AREA)" || { test -d "$(SOURCE)" && test -d "$(TESTS)"; } || \
		{ echo "AREA=$(AREA) is neither cluster nor a folder of both volstore/ and tests/" >&2; exit 2; }
	$(BIN)/ruff check $(if $(AREA),$(SOURCE) $(TESTS),.)
	$(BIN)/ruff format --check $(if $(AREA),$(SOURCE) $(TESTS),.)
	$(BIN)/mypy $(if $(AREA),-p $(subst /,.,$(SOURCE)))
	@$(BIN)/python -m tests.quick $(TESTS) $(ARGS) || test "$$? $(AREA)" = "5 registry/ui"

# The main job on the lowest versions that pyproject.toml declares, in an environment of its own.
lowest: export PYTHONDONTWRITEBYTECODE =
lowest:
	$(PYTHON) -m venv --clear .venv-lowest
	.venv-lowest/bin/python $(PIP_INSTALL) --require-hashes -r .ci/lowest.lock
	.venv-lowest/bin/python $(PIP_INSTALL) --no-deps --no-build-isolation --editable .
	.venv-lowest/bin/python -m pytest tests/releases/test_main_job.py tests/hosts/node/test_dev_node.py $(ARGS)

# Random seeds, whole clusters under faults: make simulate MINUTES=60 JOBS=2
simulate: $(READY)
	$(BIN)/python -m tests.simulation --minutes $(or $(MINUTES),10) --jobs $(or $(JOBS),1) $(ARGS)

# What takes too long for CI: several hours, for a machine that has nothing else to do, as a gauntlet breaks clocks,
# disks and links of its own servers. The labs at the end need root. tests/parts.py says what the nightly part has.
nightly: export PYTHONDONTWRITEBYTECODE =
nightly: $(READY)
	$(BIN)/python -m pytest -n auto --part nightly
	$(BIN)/volstore drill gauntlet --minutes 20
	$(BIN)/python -m tests.simulation --seeds 5000 --jobs $(or $(JOBS),1)
	$(BIN)/python -m tests.simulation --reads --seeds 2000 --jobs $(or $(JOBS),1)
	$(BIN)/python -m tests.simulation --minutes 5 --jobs $(or $(JOBS),1)
	$(BIN)/python -m tests.simulation.replicas --faults 3 --moves
	$(BIN)/python -m tests.simulation.replicas --faults 2 --slow-rounds
	$(BIN)/python -m pytest --hypothesis-profile nightly -m hypothesis
	$(BIN)/python -m tests.bench.soak
	$(BIN)/python -m tests.bench.costs --search 20
	$(BIN)/python -m tests.bench.costs --acl
	$(BIN)/python -m tests.bench.large_state
	$(BIN)/python -m tests.bench.instructions
	FUZZ=100 $(BIN)/python -m pytest tests/registry/http/server/test_fuzz.py -k refused_body
	FUZZ=100 $(BIN)/python -m pytest tests/registry/http/wire/test_raw_fuzz.py
	$(MAKE) test-machines LAB_DEBIAN=12 ARGS=--resume
	LAB_SEEDS=1-30 $(MAKE) test-hosts LAB_DEBIAN=13 ARGS='-m ""'
	$(MAKE) test-machines LAB_DEBIAN=13 ARGS=--resume
	$(MAKE) year LAB_DEBIAN=12
	$(MAKE) year LAB_DEBIAN=13

# The tables of docs/reference/performance.md, as root: make bench ARGS="nomad mounts --write"
bench: $(READY)
	@$(BIN)/python -m tests.bench $(ARGS)

lint: $(READY)
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports --no-cache

# The manual's pages of commands, settings and metrics; a test fails while they differ from the code.
docs: $(READY)
	$(BIN)/python -m tests.docs.generate

# The console's types and layout, with tools from npm; tests/registry/ui also takes axe-core from there, if it is.
UI_TOOLS := tests/registry/ui/node_modules
lint-ui: $(UI_TOOLS)
	$(UI_TOOLS)/.bin/tsc -p tests/registry/ui/tsconfig.json
	$(UI_TOOLS)/.bin/prettier --check --no-config --print-width 120 --no-semi --single-quote \
		"volstore/registry/ui/**/*.{js,ts}"

$(UI_TOOLS): tests/registry/ui/package.json
	npm install --prefix tests/registry/ui --no-package-lock --no-audit --no-fund --loglevel=error
	@touch $@

# Newest versions that pyproject.toml allows, with hashes, naming no index; needs `uv` on PATH.
lock:
	uv pip compile pyproject.toml --extra s3 --extra test --universal --python-version 3.15 --upgrade \
		--generate-hashes --no-header --no-annotate --output-file requirements.lock
	uv pip compile pyproject.toml --extra s3 --constraint requirements.lock --universal --python-version 3.15 \
		--generate-hashes --no-header --no-annotate --output-file deploy/packages/runtime.lock
	echo setuptools | uv pip compile pyproject.toml - --constraint requirements.lock --universal --python-version 3.15 \
		--generate-hashes --no-header --no-annotate --output-file deploy/local/run.lock
	printf '%s\n' hypothesis pytest pytest-asyncio pytest-timeout pytest-xdist pyyaml requests setuptools trustme | \
		uv pip compile pyproject.toml - --extra s3 --constraint requirements.lock --universal --python-version 3.15 \
		--generate-hashes --no-header --no-annotate --output-file tests/quick.lock
	uv pip compile pyproject.toml .ci/lowest.in --extra s3 --resolution lowest-direct --universal \
		--python-version 3.15 --upgrade --generate-hashes --no-header --no-annotate --output-file .ci/lowest.lock
	echo pip-audit | uv pip compile - --universal --python-version 3.15 --upgrade \
		--generate-hashes --no-header --no-annotate --output-file .ci/audit.lock
	@$(MAKE) --no-print-directory pin-base

# Names the image's base by its present digest; needs `skopeo` on PATH.
pin-base:
	@$(PYTHON) deploy/container/pin_base.py deploy/container/Containerfile

# The image that compose.yaml and kubernetes/ name. Its base is pinned first, unless it is already.
ENGINE ?= $(shell command -v podman || echo docker)
image:
	@grep -q '^ARG DIGEST=sha256:' deploy/container/Containerfile || $(MAKE) --no-print-directory pin-base
	$(ENGINE) build -f deploy/container/Containerfile -t volstore \
		-t $$(sed -n 's/^ *image: //p' deploy/kubernetes/volstore.yaml) .

# Known holes in our libraries, as OSV's service tells them.
audit:
	@if $(PYTHON) -c 'import urllib.request as u; u.urlopen("https://api.osv.dev/v1/vulns/OSV-2020-111", timeout=10)' \
		2>/dev/null; then \
		$(PYTHON) -m venv --clear .venv-audit && \
		.venv-audit/bin/pip install --quiet --disable-pip-version-check --require-hashes -r .ci/audit.lock && \
		.venv-audit/bin/pip-audit --vulnerability-service osv --disable-pip --require-hashes --progress-spinner off \
			-r requirements.lock -r deploy/packages/runtime.lock; \
	else \
		echo "api.osv.dev can't be reached: nobody looked for known holes in our libraries." >&2; \
	fi

# Wheel and sdist in dist/; the same commit gives the same bytes.
dist: $(RUNS)
	@$(BIN)/python deploy/packages/release.py

# A package for this release of Debian, with all libraries; try-deb installs it in a bare Debian, as root.
deb: dist
	@$(BIN)/python deploy/packages/deb.py

# The program in one file, for machines with this version of Python and no pip.
zipapp: $(READY) dist
	@$(BIN)/python deploy/packages/one_file.py

try-deb: deb
	@deploy/packages/try-deb

# The manual's steps for a cluster, on machines in namespaces; `make test-slow` walks a part of it.
try-guide: $(READY)
	WHOLE_GUIDE=1 $(BIN)/python -m pytest tests/deploy/test_guide.py

clean:
	git clean -xdff

# Two commands set everything up on a machine with a Rust toolchain: `make run` and `make test`.
CARGO ?= cargo
ARGS ?=
# Selecting the whole workspace keeps the features, and so the build, the same for every test target.
PACKAGES = --workspace --exclude ottla-fuzz
UNIT = $(CARGO) test $(PACKAGES)
TARGET := $(abspath $(or $(CARGO_TARGET_DIR),target))
PARTS = PYTHONPATH="$(CURDIR)/integration-tests" python3 scripts/test/parts.py
HELP = awk -F ':.*\#\# ' '/^\#\#@ / { print "\n" substr($$0, 5) } /^[a-z0-9-]+:.*\#\# / { printf "  %-20s %s\n", $$1, $$2 }'

##@ Run
.PHONY: run run-secure cluster

# The build is a step of its own, so that the registry's port is checked just before the start.
run:            ## build, then start a broker on localhost:9092 and its schema registry on localhost:8081
	$(CARGO) build --profile optimized --bin ottla
	$(CARGO) run --quiet --profile optimized --bin ottla -- start $$(scripts/run/registry-option $(ARGS)) $(ARGS)

run-secure:     ## a broker with TLS, authentication and ACLs; prints where the client settings are
	$(CARGO) run --profile optimized --bin ottla -- start --secure "$$(scripts/run/secure-directory)" $(ARGS)

cluster:        ## build, then start three nodes on localhost:9092, 9093 and 9094
	$(CARGO) build --profile optimized --bin ottla
	scripts/run/cluster

##@ Build
.PHONY: build install image dist wheel

build:          ## the release binary, target/release/ottla
	$(CARGO) build --release --bin ottla

install:        ## the release binary, on the PATH (Cargo's bin directory)
	$(CARGO) install --locked --path crates/tools/cli

image:          ## the container images ottla:dev and ottla:dev-slim
	docker/build

dist:           ## an archive and a Debian package, in .build/dist
	scripts/release/dist

wheel:          ## the Python wheel with the binary, in .build/dist; PROFILE=optimized builds faster
	scripts/release/wheel

##@ Test
.PHONY: test check unit conformance test-system bench

# The conformance tests and the first unit tests mostly wait, so they run together.
test:           ## unit and conformance, without root; prints the minutes of each part
	scripts/setup/prerequisites test
	$(PARTS) unit-build
	$(PARTS) --background conformance --nice 0 unit-tests doctests

check:          ## lints, and the comparison with the released interfaces
	scripts/setup/prerequisites check
	$(PARTS) lint stability

unit: unit-tests doctests ## unit, property, crash and simulation tests

conformance: unit-build ## kcat, Java and librdkafka against one node and three
	OTTLA_BIN=$${OTTLA_BIN:-$(TARGET)/debug/ottla} integration-tests/run --tier conformance
	OTTLA_BIN=$${OTTLA_BIN:-$(TARGET)/debug/ottla} integration-tests/run --tier conformance --nodes 3

# Downloads and the system tests mostly wait. IDLE_PARTS names further targets that use the idle cores.
test-system:    ## the slow tests, and those that need root, a browser or a KDC
	scripts/setup/prerequisites test
	$(PARTS) --background system-build system-install licenses
	$(PARTS) $(addprefix --background=,$(IDLE_PARTS) unit-slow) system differential-short kafka-suites-short

bench:          ## benchmarks beside Apache Kafka; see integration-tests/benchmarks/README.md
	integration-tests/benchmarks/run $(ARGS)

##@ Generate
.PHONY: docs record-interfaces site

docs:           ## regenerate docs/reference from the code, and docker/kubernetes.yaml from the Helm chart
	OTTLA_BLESS=1 $(UNIT) --quiet reference
	scripts/check-chart --write

record-interfaces: ## adds new flags, settings, metrics, routes and JSON fields to the released interfaces
	scripts/stability/check --record

site:           ## the documentation as a searchable site, in .build/site
	scripts/release/site

##@ Help
.PHONY: help help-all

help:           ## the main targets
	@$(HELP) Makefile

help-all:       ## all targets, including long tests, benchmarks and release steps
	@$(HELP) $(MAKEFILE_LIST)

include scripts/lint/targets.mk scripts/stability/targets.mk scripts/test/targets.mk scripts/release/targets.mk

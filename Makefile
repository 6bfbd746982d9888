# Two commands set everything up on a machine with a Rust toolchain: `make run` and `make test`.
CARGO ?= cargo
ARGS ?=
# Selecting the whole workspace keeps the features, and so the build, the same for every test target.
UNIT = $(CARGO) test --workspace --exclude ottla-fuzz --quiet
TARGET := $(abspath $(or $(CARGO_TARGET_DIR),target))

.PHONY: run run-secure cluster build install test test-system check unit conformance licenses unit-slow system integration sim fuzz \
	check-macos check-arm64 test-portable test-minimal record-interfaces stability-mutations differential differential-short \
	fuzz-short bench kill-loop kill-cluster sync-mutations soak-compaction soak-cluster soak-overload upgrade-test sim-mutations sim-coverage txn-chaos \
	tiered-soak tiered-kafka bench-tiered manual test-helm streams connect docs image dist wheel test-install bench-fixtures

# The build is a step of its own, so that the registry's port is checked just before the start.
run:            ## build, then start a broker on localhost:9092 and its schema registry on localhost:8081
	$(CARGO) build --profile optimized --bin ottla
	$(CARGO) run --quiet --profile optimized --bin ottla -- start $$(scripts/registry-option $(ARGS)) $(ARGS)

.PHONY: help
help:           ## lists these targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "%-20s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

run-secure:     ## a broker with TLS, authentication and ACLs; prints where the client settings are
	$(CARGO) run --profile optimized --bin ottla -- start --secure "$$(scripts/secure-directory)" $(ARGS)

cluster:        ## build, then start three nodes on localhost:9092, 9093 and 9094
	$(CARGO) build --profile optimized --bin ottla
	scripts/cluster

build:          ## the release binary, target/release/ottla
	$(CARGO) build --release --bin ottla

install:        ## the release binary, on the PATH (Cargo's bin directory)
	$(CARGO) install --locked --path crates/cli

# Incremental compilation slows a first build down. The lints and rustdoc use the time in which the build and the tests wait.
test: export CARGO_INCREMENTAL ?= 0
test:           ## lints, unit tests, simulation and client conformance, without root; prints the minutes of each part
	scripts/prerequisites test
	BUILT=1 scripts/test --background lint-and-rustdoc unit conformance
	scripts/test stability

test-system:    ## the slow tests, and those that need root, a browser or a KDC
	scripts/test --background unit-slow licenses system differential-short kafka-suites-short

# The released commits that can run a cluster. Add each new release.
RELEASES = 68123797 4044a3be 25eb35df

.PHONY: test-long
test-long:      ## upgrades from each release, Streams, Connect, transaction chaos and the manual; needs root
	scripts/test --keep-going $(RELEASES:%=upgrade-from-%) streams connect txn-chaos manual

upgrade-from-%:
	integration-tests/upgrade-test $*

.PHONY: lint lint-and-rustdoc stability unit-build
check: lint stability ## both of the following

lint:           ## formatting, lints, types, crate graph and links
	scripts/lint

# The rest of `stability` starts a node, which could time out at the background's priority.
lint-and-rustdoc: lint
	scripts/toolchain-check scripts/check-stability --prepare

stability:      ## compares the build with the released interfaces
	PYTHONPATH=scripts:python python3 -m unittest --quiet stability.tests
	scripts/toolchain-check scripts/check-stability

record-interfaces: ## adds new public items, flags, settings, metrics, routes and JSON fields to interfaces/
	scripts/check-stability --record

stability-mutations: ## plants breaking changes; the check of the released interfaces has to reject each
	scripts/stability-mutations

unit:           ## unit, property, crash and simulation tests
	$(UNIT)

unit-build:
	$(UNIT) --no-run

# Even a build with nothing to do would wait for Clippy, which locks the target directory.
conformance: $(if $(BUILT),,unit-build) ## kcat, Java and librdkafka against one node and three
	OTTLA_BIN=$${OTTLA_BIN:-$(TARGET)/debug/ottla} integration-tests/run --tier conformance
	OTTLA_BIN=$${OTTLA_BIN:-$(TARGET)/debug/ottla} integration-tests/run --tier conformance --nodes 3

check-macos:    ## type-checks the binary and the embedded crate for aarch64-apple-darwin; needs micromamba
	scripts/check-target aarch64-apple-darwin $(ARGS)

check-arm64:    ## the same for aarch64-unknown-linux-gnu
	scripts/check-target aarch64-unknown-linux-gnu $(ARGS)

.PHONY: test-arm64
test-arm64:     ## links the arm64 binary and runs conformance under qemu-user; installs that and a cross compiler with apt-get, Rust with micromamba
	scripts/test-arm64 $(ARGS)

test-portable:  ## storage, network and conformance tests on the portable platform layer, which macOS uses
	scripts/test-portable

test-minimal:   ## the tests of the crates with optional features, without those features
	$(CARGO) test --quiet --no-default-features --package ottla-embedded --package ottla-server --package ottla-security

licenses:       ## licenses and sources of the dependencies
	scripts/check-licenses

unit-slow:      ## the tests that `unit` reports as ignored, among them the short fuzz run
	$(CARGO) test --workspace --quiet --tests -- --ignored

system:         ## the other integration suites
	cd integration-tests && python3 -m unittest --quiet harness.test_ports
	integration-tests/run --tier system

sim:            ## a hundred thousand seeds of groups, transactions and one broker, and 190 minutes of random clusters; takes hours
	GROUP_SEEDS=100000 $(CARGO) test --release -p ottla-coordinator --test coordinator
	$(CARGO) run --release -p ottla-sim -- --seeds 0..100000
	$(CARGO) run --release -p ottla-sim -- --cluster --random --minutes 60
	$(CARGO) run --release -p ottla-sim -- --busy --random --minutes 60
	$(CARGO) run --release -p ottla-sim -- --cluster-3.9 --random --minutes 10
	$(CARGO) run --release -p ottla-sim -- --tiered --random --minutes 60

sim-mutations:  ## reverts each of several fixes; randomly drawn seeds have to find the bug
	scripts/sim-mutations $(ARGS)

sim-coverage:   ## the simulation's line coverage of the cluster code
	scripts/sim-coverage $(ARGS)

differential:   ## 20 minutes of generated histories against Ottla and Apache Kafka; see integration-tests/differential/README.md
	integration-tests/differential/run $(ARGS)

differential-short: ## the saved histories, and one seed of the areas in which a seed always gives the same histories
	integration-tests/differential/run --shrink 0 --replay integration-tests/differential/histories/*.jsonl
	integration-tests/differential/run --shrink 0 --seed 100 --runs 1 --rounds 3 --areas logs transactions admin

integration:    ## the suites of `conformance` and `system`, on one node
	integration-tests/run

fuzz-short:     ## a few seconds of fuzzing per target, the same inputs in every run
	scripts/fuzz short

fuzz:           ## libFuzzer, FUZZ_SECONDS (3600) per target; FUZZ_TARGETS=... for some
	scripts/fuzz long $(FUZZ_TARGETS)

bench:          ## benchmarks beside Apache Kafka; see integration-tests/benchmarks/README.md
	integration-tests/benchmarks/run $(ARGS)

bench-tiered:   ## remote reads with store latency and beside Apache Kafka; untiered topics beside the binary OTTLA_OLD_BIN
	integration-tests/benchmarks/tiered $(ARGS)

bench-fixtures: ## a Python test with its own broker or cluster; beside the binary OTTLA_OLD_BIN if that is set
	integration-tests/benchmarks/fixtures $(ARGS)

.PHONY: failure-schedules
failure-schedules: ## downtime, lost records and operator steps after failures, beside Apache Kafka; needs root
	integration-tests/benchmarks/failure-schedules $(ARGS)

.PHONY: busy-operations
busy-operations: ## restart, reassignments, directory move and drain on distant, busy brokers, beside Apache Kafka; needs root
	integration-tests/benchmarks/busy-operations $(ARGS)

kill-loop:      ## repeats SIGKILL under load, and verifies every record and transaction
	integration-tests/kill-loop --rounds 100
	integration-tests/kill-loop-transactions --rounds 50

kill-cluster:   ## kills the nodes of a mixed Ottla and Kafka cluster in turn
	integration-tests/kill-cluster --controller kafka --controllers 3
	integration-tests/kill-cluster --controller ottla --controllers 3
	integration-tests/kill-cluster --controller ottla,kafka,ottla

soak-cluster:   ## 30 minutes of mixed faults and maintenance on eight busy nodes; ARGS='--kind kafka' for Kafka; needs root
	integration-tests/soak-cluster --minutes 30 $(ARGS)

soak-overload:  ## 30 minutes of saturated CPU, slow disks and 80 ms between nodes: no broker is fenced, memory is flat; needs root
	integration-tests/soak-overload --minutes 30 $(ARGS)

upgrade-test:   ## a rolling upgrade under load from FROM=<commit>, or from the binary OTTLA_OLD_BIN
	integration-tests/upgrade-test $(FROM)

sync-mutations: ## takes each fsync out of the code; a test has to fail
	scripts/sync-mutations

soak-compaction: ## 10 GB of updates over a million keys while others produce and consume
	integration-tests/soak-compaction --megabytes 10000 --keys 1000000 --rate 60

txn-chaos:      ## ten minutes of SIGKILL under consume-transform-produce, each input exactly once
	integration-tests/txn-chaos --seconds 600

tiered-soak:    ## 5 GB (TIERED_MEGABYTES) through 200 MB of local retention while nodes and the S3 server are killed
	integration-tests/run --only tiered-soak
	@grep -v '^PASS' .build/integration-logs/tiered-soak.log

.PHONY: restore-sequences
restore-sequences: ## drawn sequences of backups, restores, takeovers and store moves under load
	SEEDS=1..41 integration-tests/run --only restore-sequences

tiered-kafka:   ## tiered topics move between Ottla and Apache Kafka with Aiven's plug-in, also in a mixed cluster
	integration-tests/run --only tiered-kafka

.PHONY: schema-collections
schema-collections: ## registers the schemas in DIRS='a b', and round-trips generated records through the CLI and other libraries
	SCHEMA_DIRS="$$(echo $(abspath $(DIRS)) | tr ' ' :)" integration-tests/run --only schema-collections
	@grep -v '^PASS' .build/integration-logs/schema-collections.log

.PHONY: hard-lines
hard-lines:     ## the kafka-* tools beside Kafka's, on degraded clusters and as restricted users
	integration-tests/run --only hard-lines
	@tail -n 1 .build/integration-logs/hard-lines.log

manual:         ## the manual's command blocks under load on eight nodes, also with a node dead, and its recovery procedures; needs root
	integration-tests/run --only manual,manual-recovery

test-helm:      ## the Helm chart's four value sets through a rolling update, a scale-up and lost volumes under load; needs root
	integration-tests/run --only helm-replay,readiness

streams:        ## Kafka Streams with exactly_once_v2, killed in the middle
	integration-tests/run --only streams

connect:        ## Kafka Connect and MirrorMaker 2, killed and resumed
	integration-tests/run --only connect

.PHONY: kafka-suites kafka-suites-short
kafka-suites:   ## Kafka's cluster, Streams and Connect tests and the tests of four client libraries; takes hours
	integration-tests/kafka_suites/run $(ARGS)

kafka-suites-short: ## a fixed selection of the cluster, Streams and Connect tests
	cd integration-tests && python3 -m unittest --quiet kafka_suites.test_known_failures
	integration-tests/kafka_suites/run --short $(ARGS)

.PHONY: kafka-system-tests
kafka-system-tests: ## Kafka's ducktape tests, from the source tree KAFKA_SOURCE; takes hours
	integration-tests/system_tests/run $(KAFKA_SOURCE) $(ARGS)

image:          ## the container images ottla:dev and ottla:dev-slim
	docker/build

dist:           ## an archive and a Debian package, in .build/dist
	scripts/dist

wheel:          ## the Python wheel with the binary, in .build/dist; PROFILE=optimized builds faster
	scripts/wheel

.PHONY: release test-release draft-release site api-docs advisories check-workflows
release:        ## archives, Debian packages, wheels, images and the chart, with checksums, SBOMs and notices, in .build/release
	scripts/release

test-release:   ## produce, a group and a transaction on each artifact in .build/release, arm64 under emulation; needs root
	integration-tests/test-release

draft-release:  ## uploads .build/release to a draft of the GitHub release TAG
	scripts/tool gh release create "$${TAG:?set TAG to the tag of the release}" --draft --verify-tag --notes "See CHANGELOG.md." .build/release/*

site:           ## the documentation as a searchable site, in .build/site
	scripts/site

api-docs:       ## the Rust API's documentation, in target/doc; fails on a warning
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --workspace --no-deps --lib --keep-going --quiet

advisories:     ## known vulnerabilities and yanked versions among the dependencies; downloads RustSec's database
	scripts/check-licenses advisories

check-workflows: ## actionlint on the GitHub workflows
	scripts/tool actionlint

test-install:   ## installs the binary, the Rust crate and the wheel from packages and git URLs; PROFILE=optimized builds faster
	integration-tests/run --only install

docs:           ## regenerate docs/reference from the code, and docker/kubernetes.yaml from the Helm chart
	OTTLA_BLESS=1 $(UNIT) reference
	scripts/check-chart --write

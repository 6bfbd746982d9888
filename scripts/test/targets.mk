##@ Parts and variants of the tests
.PHONY: unit-build unit-tests doctests unit-slow system-build system-install system integration test-minimal test-portable test-arm64

unit-build:
	$(UNIT) --tests --no-run

unit-tests:     ## `unit` without the doctests; ARGS=NAME selects tests
	scripts/test/unit $(PACKAGES) $(ARGS)

# `--doc` would also run rustdoc on the libraries with `doctest = false`. Only a doctest has a path in its name.
doctests:       ## the examples in the Rust API's documentation
	$(UNIT) --quiet -- crates/

unit-slow:      ## the tests that `unit` reports as ignored, among them the short fuzz run
	NEXTEST_PROFILE=slow scripts/test/unit --workspace -- --ignored

system-build:
	$(if $(OTTLA_BIN),true,$(CARGO) build --profile optimized --bin ottla)

system-install:
	integration-tests/run --tier system --install-only

system:         ## the integration suites that `conformance` leaves out
	integration-tests/run --tier system

integration:    ## the suites of `conformance` and `system`, on one node
	integration-tests/run

test-minimal:   ## the tests of the crates with optional features, without those features
	$(CARGO) test --quiet --no-default-features --package ottla-embedded --package ottla-server --package ottla-security

test-portable:  ## storage, network and conformance tests on the portable platform layer, which macOS uses
	scripts/test/portable

test-arm64:     ## links the arm64 binary and runs conformance under qemu-user; installs that and a cross compiler with apt-get, Rust with micromamba
	scripts/test/arm64 $(ARGS)

##@ Simulation, fuzzing and mutation tests
.PHONY: sim sim-mutations sim-coverage fuzz fuzz-short sync-mutations

sim:            ## a hundred thousand seeds of groups, transactions and one broker, and 235 minutes of random clusters; takes hours
	GROUP_SEEDS=100000 $(CARGO) test --release -p ottla-coordinator --test coordinator
	$(CARGO) run --release -p ottla-sim -- --seeds 0..100000
	$(CARGO) run --release -p ottla-sim -- --cluster --random --minutes 60
	$(CARGO) run --release -p ottla-sim -- --busy --random --minutes 60
	$(CARGO) run --release -p ottla-sim -- --damage --random --minutes 45
	$(CARGO) run --release -p ottla-sim -- --cluster-3.9 --random --minutes 10
	$(CARGO) run --release -p ottla-sim -- --tiered --random --minutes 60

sim-mutations:  ## reverts each of several fixes; randomly drawn seeds have to find the bug
	scripts/test/sim-mutations $(ARGS)

sim-coverage:   ## the simulation's line coverage of the cluster code
	scripts/test/sim-coverage $(ARGS)

fuzz:           ## libFuzzer, FUZZ_SECONDS (3600) per target; FUZZ_TARGETS=... for some
	scripts/test/fuzz long $(FUZZ_TARGETS)

fuzz-short:     ## a few seconds of fuzzing per target, the same inputs in every run
	scripts/test/fuzz short

sync-mutations: ## takes each fsync out of the code; a test has to fail
	scripts/test/sync-mutations

##@ Compatibility with Apache Kafka
.PHONY: differential differential-short kafka-suites kafka-suites-short kafka-system-tests streams connect hard-lines tiered-kafka \
	schema-collections reader-matrix client-errors gitops queue-programs

differential:   ## 20 minutes of generated histories against Ottla and Apache Kafka; see integration-tests/differential/README.md
	integration-tests/differential/run $(ARGS)

differential-short: ## the saved histories, and one seed of the areas in which a seed always gives the same histories
	integration-tests/differential/run --shrink 0 --replay integration-tests/differential/histories/*.jsonl
	integration-tests/differential/run --shrink 0 --seed 100 --runs 1 --rounds 3 --areas logs transactions admin

kafka-suites:   ## Kafka's cluster, Streams and Connect tests and the tests of four client libraries; takes hours
	integration-tests/kafka_suites/run $(ARGS)

kafka-suites-short: ## a fixed selection of the cluster, Streams and Connect tests
	cd integration-tests && python3 -m unittest --quiet kafka_suites.test_known_failures
	integration-tests/kafka_suites/run --short $(ARGS)

kafka-system-tests: ## Kafka's ducktape tests, from the source tree KAFKA_SOURCE; takes hours
	integration-tests/kafka_ducktape/run $(KAFKA_SOURCE) $(ARGS)

reader-matrix:  ## twelve clients read generated logs from Apache Kafka, and from Ottla in every stored form; SEED=N
	integration-tests/run --only reader-matrix

client-errors:  ## six clients meet each error that Ottla adds; ARGS='--kind kafka' for Kafka
	integration-tests/run --only client-errors $(ARGS)
	@grep '^|' .build/integration-logs/client-errors.log

streams:        ## Kafka Streams with exactly_once_v2, killed in the middle
	integration-tests/run --only streams

connect:        ## Kafka Connect and MirrorMaker 2, killed and resumed
	integration-tests/run --only connect

queue-programs: ## redrives the dead letters of Spring, Streams and Connect; five workers run tasks of 90 s
	integration-tests/run --only queue-programs

gitops:         ## OpenTofu and topicctl manage a secure cluster; needs micromamba, and terraform-provider-kafka and topicctl on PATH
	OTTLA_FAIL_ON_SKIP=1 integration-tests/run --only gitops

hard-lines:     ## the kafka-* tools beside Kafka's, on degraded clusters and as restricted users
	integration-tests/run --only hard-lines
	@grep -o '[0-9]* of [0-9]* pairs match' .build/integration-logs/cli-parity-degraded.log

tiered-kafka:   ## tiered topics move between Ottla and Apache Kafka with Aiven's plug-in, also in a mixed cluster
	integration-tests/run --only tiered-kafka

schema-collections: ## registers the schemas in DIRS='a b', and round-trips generated records through the CLI and other libraries
	SCHEMA_DIRS="$$(echo $(abspath $(DIRS)) | tr ' ' :)" integration-tests/run --only schema-collections
	@cat .build/integration-logs/schema-collections.log

##@ Upgrades, faults and soak tests
.PHONY: test-long upgrade-test manual test-helm kubernetes-tests kill-loop kill-cluster txn-chaos soak-cluster soak-overload soak-pauses soak-compaction \
	tiered-soak restore-sequences certificate-matrix takeover-stores mirror-tests mirror-sequences mirror-rehearsal

# The released commits that can run a cluster. Add each new release.
RELEASES = 68123797 4044a3be 25eb35df b8471a47 b4b5f3e9 cb16252b

test-long:      ## upgrades from each release, Streams, Connect, transaction chaos and the manual; needs root
	$(PARTS) --keep-going $(RELEASES:%=upgrade-from-%) streams connect txn-chaos manual

upgrade-from-%:
	integration-tests/programs/run upgrade-test $*

upgrade-test:   ## a rolling upgrade under load from FROM=<commit>, or from the binary OTTLA_OLD_BIN
	integration-tests/programs/run upgrade-test $(FROM)

manual:         ## tests the manual's commands under load, also with a node dead, its recovery procedures and five incidents; needs root
	integration-tests/run --only manual,manual-recovery,incidents

kubernetes-tests: ## the Helm chart's procedures as the manual has them, on a real one-node Kubernetes; needs root and cgroup v1
	OTTLA_FAIL_ON_SKIP=1 integration-tests/run --only kubernetes

test-helm:      ## the Helm chart with racks, load balancers and tiered storage, with a stand-in for the kubelet; needs root
	integration-tests/run --only helm-replay,readiness

kill-loop:      ## repeats SIGKILL under load, and verifies every record and transaction
	integration-tests/programs/run kill-loop --rounds 100
	integration-tests/programs/run kill-loop-transactions --rounds 50

kill-cluster:   ## kills the nodes of a mixed Ottla and Kafka cluster in turn
	integration-tests/programs/run kill-cluster --controller kafka --controllers 3
	integration-tests/programs/run kill-cluster --controller ottla --controllers 3
	integration-tests/programs/run kill-cluster --controller ottla,kafka,ottla

txn-chaos:      ## ten minutes of SIGKILL under consume-transform-produce, each input exactly once
	integration-tests/programs/run txn-chaos --seconds 600

soak-cluster:   ## 30 minutes of mixed faults and maintenance on eight busy nodes; ARGS='--kind kafka' for Kafka; needs root
	integration-tests/programs/run soak-cluster --minutes 30 $(ARGS)

soak-overload:  ## 30 minutes of saturated CPU, slow disks and 80 ms between nodes: no broker is fenced, memory is flat; needs root
	integration-tests/programs/run soak-overload --minutes 30 $(ARGS)

soak-pauses:    ## 30 minutes of disk pauses and kills on three nodes with 16 network threads; needs root
	integration-tests/programs/run soak-pauses --minutes 30 $(ARGS)

soak-compaction: ## 10 GB of updates over a million keys while others produce and consume
	integration-tests/programs/run soak-compaction --megabytes 10000 --keys 1000000 --rate 60

tiered-soak:    ## 5 GB (TIERED_MEGABYTES) through 200 MB of local retention while nodes and the S3 server are killed
	integration-tests/run --only tiered-soak
	@cat .build/integration-logs/tiered-soak.log

restore-sequences: ## drawn sequences of backups, restores, takeovers, undos and store moves under load
	SEEDS=1..41 integration-tests/run --only restore-sequences

certificate-matrix: ## each defect of a certificate with each way to load it, on three nodes under load; SEED=N
	integration-tests/run --only certificate-matrix

takeover-stores: ## doctor, a drill, a takeover, its undo and concurrent takeovers against MinIO and Debian's Ceph gateway
	integration-tests/run --only takeover-stores

mirror-tests:   ## mirrors from Kafka 3.9, Kafka 4.4 and Ottla under faults, and promotes groups and Streams; SEED=N; needs root
	integration-tests/run --only mirror-degraded,mirror-faults,mirror-migration,mirror-upgrade

mirror-sequences: ## drawn migrations with an operator's slips, few permissions and a restored source
	SEEDS=0..60 integration-tests/run --only mirror-sequences

mirror-rehearsal: ## fails over and migrates a distant, busy Kafka cluster with 300 topics by the mirror's guide; SEED=N
	integration-tests/run --only mirror-rehearsal
	@cat .build/integration-logs/mirror-rehearsal.log

##@ More benchmarks
.PHONY: bench-tiered bench-fixtures failure-schedules busy-operations imperfect-disks

bench-tiered:   ## remote reads with store latency and beside Apache Kafka; untiered topics beside the binary OTTLA_OLD_BIN
	integration-tests/benchmarks/run tiered $(ARGS)

bench-fixtures: ## a Python test with its own broker or cluster; beside the binary OTTLA_OLD_BIN if that is set
	integration-tests/benchmarks/run fixtures $(ARGS)

failure-schedules: ## downtime, lost records and operator steps after failures, beside Apache Kafka; needs root
	integration-tests/benchmarks/run failure-schedules $(ARGS)

busy-operations: ## restart, reassignments, directory move and drain on distant, busy brokers, beside Apache Kafka; needs root
	integration-tests/benchmarks/run busy-operations $(ARGS)

imperfect-disks: ## the latency of other requests while one disk pauses or is slow, beside Apache Kafka; needs root
	integration-tests/benchmarks/run imperfect-disks $(ARGS)

# ShardPaxosBank. `make` without a target lists all targets.

TESTSET ?= data/demo.csv
ARGS    ?=
CARGO   ?= cargo

MUTANT      ?=
MUTANT_ARGS ?=

PERF_DIR     := target/perf
PERF_BANK    ?= --clusters 3 --accounts 1000000
PERF_ARGS    ?= --cross 0.1
PERF_NAMED   ?= --clusters 1
PERF_SECONDS ?= 10

SEEDS   ?= 0..10000
MINUTES ?= 10
KILLS   ?= 500
CUTS    ?= 1000
REPORT  ?= target/bench

PEERS_ARGS  ?=

MUTATION_DIR := target/mutants-out
SHARD        ?=
SIM_SEEDS    ?= 150

# The test programs. The long ones wait for nothing, and keep all processors busy for minutes.
ALL_TESTS  := $(patsubst tests/%.rs,%,$(wildcard tests/*.rs)) $(patsubst tests/%/main.rs,%,$(wildcard tests/*/main.rs))
LONG_TESTS := model
# The tests with real servers that need a long load or a long wait.
LONG_E2E   := backup::a_copy_of_a_bank_under_load bench::a_report catch_up:: inspect::a_bank_goes_on kills:: \
              leaving::a_rolling_restart past::a_cluster_on_empty_volumes statement::a_statement_leads_back

.PHONY: help run test test-long long-loads long-searches check sim soak kills power model torture overload fuzz mutants mutation mutation-report bench bench-peers deploy pictures perf clean-perf
.DEFAULT_GOAL := help

help:
	@echo 'make run              run a set file on nine servers     TESTSET=$(TESTSET)  ARGS="--json"'
	@echo 'make test             run all tests but the long ones'
	@echo 'make test-long        run the long tests: the simulator, the model checker, clusters in virtual time, and servers under long loads'
	@echo 'make check            check the formatting, and run clippy with warnings as errors'
	@echo 'make sim              run the simulator with a range of seeds     SEEDS=$(SEEDS)'
	@echo 'make soak             run the simulator with new seeds, from the end of the last soak on     MINUTES=$(MINUTES)'
	@echo 'make kills            kill real servers under load and damage their disks     KILLS=$(KILLS)'
	@echo 'make power            simulate power failures of real servers, whose disks lose unsynced data     CUTS=$(CUTS)'
	@echo 'make torture          run nine servers in network namespaces under load, with kills, network failures and full disks     MINUTES=$(MINUTES)'
	@echo 'make overload         send these servers far more requests than they can handle, and measure throughput and memory'
	@echo 'make fuzz             feed broken input to the decoders that face strangers     MINUTES=$(MINUTES)'
	@echo 'make model            check every schedule within fixed bounds; takes about a quarter of an hour on two cores'
	@echo 'make mutants          check that the simulator detects each planted bug     MUTANT=   MUTANT_ARGS="--with sim|tests|model --seeds 0..1000 --from 12"'
	@echo 'make mutation         run cargo-mutants on sample k of n     SHARD=k/n   SIM_SEEDS=$(SIM_SEEDS)'
	@echo 'make mutation-report  summarize the finished samples by module'
	@echo 'make bench            measure throughput, latencies, start times and 50 million transfers; writes a page with plots     REPORT=$(REPORT)'
	@echo 'make bench-peers      run the same transfers on PostgreSQL, etcd, TigerBeetle and the bank     TIGERBEETLE=FILE  PEERS_ARGS="--only SYSTEMS --pairs 5 --json FILE"'
	@echo 'make deploy           check the files in data/deploy: systemd unit, Dockerfile, Compose and Kubernetes'
	@echo 'make pictures         make the pictures of the README from a running bank, and the plots of the figures; needs chromium'
	@echo 'make perf             profile each server under plain batches and named transfers, and draw flamegraphs     PERF_BANK="$(PERF_BANK)"  PERF_ARGS="$(PERF_ARGS)"  PERF_NAMED="$(PERF_NAMED)"  PERF_SECONDS=$(PERF_SECONDS)'
	@echo 'make clean-perf       remove the profiles'

# Servers of a configuration are processes, which cannot be traced.
run: TRACE = $(if $(filter --config% --trace%,$(ARGS)),,--trace target/trace)
run:
	$(CARGO) run --config .cargo/quick.toml --release --bin bank -- run $(TESTSET) $(TRACE) $(ARGS)

# Many tests wait for servers and time-outs, so several of them run at once on each processor.
threads = RUST_TEST_THREADS=$${RUST_TEST_THREADS:-$$(($(1) * $$(nproc)))}

# A test that lacks a program names it, and the others run all the same.
# Only a build of all tests includes the examples, which some of them run.
test:
	$(CARGO) test --no-run
	$(call threads,3) $(CARGO) test --no-fail-fast --lib --bins $(addprefix --test ,$(filter-out $(LONG_TESTS),$(ALL_TESTS))) \
		-- $(addprefix --skip ,$(LONG_E2E))
	$(CARGO) test --doc

test-long: long-loads long-searches

long-loads:
	$(call threads,2) $(CARGO) test --test e2e -- $(LONG_E2E)

long-searches:
	$(CARGO) test --no-fail-fast $(addprefix --test ,$(LONG_TESTS))

# The tests use small bounds. This target uses the full ones, for one configuration at a time with two threads each.
model:
	MODEL=full $(CARGO) test --test model -- --nocapture --test-threads=1

check:
	$(CARGO) fmt --check
	$(CARGO) clippy --all-targets -- -D warnings

deploy:
	data/deploy/check.sh

pictures:
	$(CARGO) bench --bench pictures

bench:
	$(CARGO) run --release --bin bank -- bench --clusters 3 --accounts 1000000 --cross 0.1 --seconds 3 --floor --report $(REPORT)
	$(CARGO) bench --bench restart
	$(CARGO) bench --bench endurance

# The script leaves out missing programs, and says how to install them. -B avoids bytecode files among the sources.
bench-peers:
	@CARGO='$(CARGO)' python3 -B benches/peers $(PEERS_ARGS)

sim:
	$(CARGO) run --release --bin bank -- sim --seeds $(SEEDS)

# These seeds are far above those of the tests. Remove target/soak.json to start again from the first.
soak:
	$(CARGO) run --release --bin bank -- sim --seeds 1000000..1000000000 --minutes $(MINUTES) --progress target/soak.json

# 500 kills take about ten minutes.
kills:
	TORTURE_KILLS=$(KILLS) $(CARGO) test --release --test e2e kills:: -- --nocapture

power:
	POWER_CUTS=$(CUTS) $(CARGO) test --release --test e2e power:: -- --nocapture

torture:
	$(CARGO) bench --bench torture -- --minutes $(MINUTES)

overload:
	$(CARGO) bench --bench torture -- --overload

# The minutes are processor time for each decoder.
fuzz:
	$(CARGO) bench --bench fuzz -- --minutes $(MINUTES)

# Builds the executable once per planted bug. MUTANT selects a single one by name or number.
mutants:
	tests/mutants/run.sh $(MUTANT_ARGS) $(MUTANT)

mutation:
	@CARGO='$(CARGO)' SIM_SEEDS=$(SIM_SEEDS) .ci/mutation '$(SHARD)' $(MUTATION_DIR)

mutation-report:
	@.ci/mutation-report $(MUTATION_DIR)

perf:
	@CARGO='$(CARGO)' benches/perf.sh $(PERF_DIR) $(PERF_BANK) --seconds $(PERF_SECONDS) $(PERF_ARGS) \
		$(if $(PERF_NAMED),-- --seconds $(PERF_SECONDS) $(PERF_NAMED))

clean-perf:
	rm -rf $(PERF_DIR)

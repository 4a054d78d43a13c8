# ShardPaxosBank. `make` without a target lists all targets.

# ---- run, test and perf ----

# Servers of a configuration are processes, which cannot be traced.
run: TRACE = $(if $(filter --config% --trace%,$(ARGS)),,--trace target/trace)
run:
	$(CARGO) run $(if $(filter-out 0,$(FAST)),--release,$(QUICK)) --bin bank -- run $(SET_FILE) $(TRACE) $(ARGS)

# Dozens of servers would queue for the flushes of one drive. Only an unoptimised build obeys this, so `make test-long` flushes.
test: export BANK_TEST_FLUSHES ?= skip-and-risk-losing-data
# A terminal on macOS allows only 256 open files.
test:
	[ "$$(ulimit -n)" -ge 10240 ] 2>/dev/null || ulimit -Sn 10240 2>/dev/null; \
		$(TWO_AT_ONCE) bash tests/support/count-tests $(CARGO) test $(QUICK) --no-fail-fast $(TEST_ARGS)

perf:
	@CARGO=$(call quoted,$(CARGO)) benches/perf.sh $(call user_path,$(PERF_DIR)) $(PROFILED)

# ---- the settings and helpers of these three ----

TESTSET ?= data/demo.csv
ARGS    ?=
CARGO   ?= cargo

TEST_ARGS ?=

# `make perf` runs `bank bench` three times: on numbered accounts with PERF_BANK and PERF_ARGS, on named accounts with PERF_NAMED,
# and with single HTTP requests with PERF_HTTP. An empty PERF_HTTP leaves out the last run, and an empty PERF_NAMED the last two.
# PERF_SECONDS is the length of each run, or of the recording with PID.
PERF_DIR     := target/perf
PERF_BANK    ?= --clusters 3 --accounts 1000000
PERF_ARGS    ?= --cross 0.1
PERF_NAMED   ?= --clusters 1
PERF_HTTP    ?= --clients 64
PERF_SECONDS ?= 10

# Huge pages make the compiler, which uses jemalloc, about 7 % faster.
export MALLOC_CONF ?= thp:always,metadata_thp:always

# The unoptimised build. `make test` reuses all that `make run` has compiled, and the reverse.
QUICK := --config .cargo/quick.toml --profile quick
# The optimised build with all tests. Those whose names begin with interop_ need other programs.
FULL := --profile long --features full

# Many tests wait for servers and timeouts, so two of them run at once on each processor. More are slower, because the servers of
# each test use the processor while they wait, too.
TWO_AT_ONCE := RUST_TEST_THREADS=$${RUST_TEST_THREADS:-$$((2 * $$(getconf _NPROCESSORS_ONLN)))}

# Every path goes to the shell through one of these. Unquoted, `rm -rf` would remove `bank` for a checkout in `bank copy`.
quoted = '$(subst ','\'',$(1))'
# A path from the user may begin with ~/, or have its own quotes.
user_path = $(if $(filter '% "%,$(firstword $(1))),$(1),$(call quoted,$(if $(filter ~/%,$(firstword $(1))),$(subst ^~,$(HOME),^$(1)),$(1))))

# `abspath` would take a path with a space for two.
TARGET_DIR := $(or $(value CARGO_TARGET_DIR),target)
TARGET_DIR := $(if $(filter /%,$(firstword $(TARGET_DIR))),,$(CURDIR)/)$(TARGET_DIR)

# ---- the other targets ----

MUTANT      ?=
MUTANT_ARGS ?=

SEEDS   ?= 0..10000
MINUTES ?= 10
KILLS   ?= 500
CUTS    ?= 1000
REPORT  ?= target/bench

PEERS_ARGS  ?=

MUTATION_DIR := target/mutants-out
SHARD        ?=
SIM_SEEDS    ?= 150

TARGETS := help run test test-interop test-long long-loads long-searches check sim soak kills power model torture overload fuzz mutants mutation mutation-report bench bench-peers deploy pictures perf clean-perf
.PHONY: $(TARGETS)
.DEFAULT_GOAL := help

help:
	@echo 'make run              run a set file or a story, or without one the tour          FILE=sets.csv  ARGS="--json"  FAST=1'
	@echo 'make test             test every part; needs only Rust, make and a C compiler'
	@echo 'make test-interop     test with other programs: Redis clients, a browser, nginx, promtool, strace and perf; installs what it can'
	@echo 'make test-long        test an optimised build: the simulator, the model checker, exhaustive damage, and servers under long loads'
	@echo 'make check            check the formatting, and run clippy with warnings as errors'
	@echo 'make sim              run the simulator with a range of seeds     SEEDS=$(SEEDS)'
	@echo 'make soak             run the simulator with new seeds, from the end of the last soak on     MINUTES=$(MINUTES)'
	@echo 'make kills            kill real servers under load and damage their disks     KILLS=$(KILLS)'
	@echo 'make power            simulate power failures of real servers, whose disks lose unsynced data     CUTS=$(CUTS)'
	@echo 'make torture          run twelve servers in network namespaces under load, with kills, network failures and full disks     MINUTES=$(MINUTES)'
	@echo 'make overload         send these servers far more requests than they can handle, and measure throughput and memory'
	@echo 'make fuzz             feed broken input to the decoders that face strangers     MINUTES=$(MINUTES)'
	@echo 'make model            check every schedule within fixed bounds'
	@echo 'make mutants          run each planted bug against the check that must catch it     MUTANT=   MUTANT_ARGS="--seeds 0..2000 --jobs N"'
	@echo 'make mutation         run cargo-mutants on sample k of n     SHARD=k/n   SIM_SEEDS=$(SIM_SEEDS)'
	@echo 'make mutation-report  summarize the finished samples by module'
	@echo 'make bench            measure throughput, latencies, start times and 50 million transfers; writes a page with plots     REPORT='$(call user_path,$(REPORT))
	@echo 'make bench-peers      run the same transfers on PostgreSQL, etcd, TigerBeetle and the bank     TIGERBEETLE=FILE  PEERS_ARGS="--only SYSTEMS --pairs 5 --json FILE"'
	@echo 'make deploy           check the files in data/deploy: systemd unit, Dockerfile, Compose and Kubernetes'
	@echo 'make pictures         make the pictures of the README from a running bank, and the plots of the figures; needs chromium'
	@echo 'make perf             show where the time goes: under load, with a set file, or in a running process     FILE=sets.csv  PID=N  PERF_SECONDS=$(PERF_SECONDS)'
	@echo 'make clean-perf       remove the profiles'

# A test that lacks a program fails and names it, and the others run all the same. The tests of health write down which alerts
# must fire. Only a build of all tests includes the examples, which some of them run.
test-interop: export PATH := $(TARGET_DIR)/tools:$(PATH)
test-interop:
	-tests/support/install-programs $(call quoted,$(TARGET_DIR)/tools)
	$(CARGO) test $(FULL) --no-run
	rm -rf $(call quoted,$(TARGET_DIR)/tmp/alerts)
	$(TWO_AT_ONCE) $(CARGO) test $(FULL) --no-fail-fast --test core --test e2e -- ::interop_ health::; \
		tests=$$?; promtool test rules $(call quoted,$(TARGET_DIR)/tmp/alerts)/*.yaml && exit $$tests

# The loads come last, so that a failure that may not repeat stands at the end of the output.
test-long: long-searches long-loads

long-loads:
	$(CARGO) test $(FULL) --no-run
	$(TWO_AT_ONCE) $(CARGO) test $(FULL) --test e2e -- --skip ::interop_

long-searches:
	$(CARGO) test $(FULL) --no-fail-fast --lib --test core --test model -- --skip ::interop_

# The tests use small bounds. This target uses the full ones, for one configuration at a time with two threads each.
model:
	MODEL=full $(CARGO) test $(FULL) --test model -- --nocapture --test-threads=1

check:
	$(CARGO) fmt --check
	$(CARGO) clippy --all-targets --features full -- -D warnings

deploy:
	data/deploy/check.sh

pictures:
	$(CARGO) bench $(FULL) --bench pictures

bench:
	$(CARGO) run --release --bin bank -- bench --clusters 3 --accounts 1000000 --cross 0.1 --seconds 3 --floor --report $(call user_path,$(REPORT))
	$(CARGO) bench --bench measure -- restart
	$(CARGO) bench --bench measure -- endurance

# The script leaves out missing programs, and says how to install them. -B avoids bytecode files among the sources.
bench-peers:
	@CARGO=$(call quoted,$(CARGO)) python3 -B benches/peers $(PEERS_ARGS)

sim:
	$(CARGO) run --release --bin bank -- sim --seeds $(SEEDS)

# These seeds are far above those of the tests. Remove target/soak.json to start again from the first.
soak:
	$(CARGO) run --release --bin bank -- sim --seeds 1000000..1000000000 --minutes $(MINUTES) --progress target/soak.json

# 500 kills take about ten minutes.
kills:
	TORTURE_KILLS=$(KILLS) $(CARGO) test --release --features full --test e2e kills:: -- --nocapture

power:
	POWER_CUTS=$(CUTS) $(CARGO) test --release --features full --test e2e power:: -- --nocapture

torture:
	$(CARGO) bench --bench torture -- --minutes $(MINUTES)

overload:
	$(CARGO) bench --bench torture -- --overload

# The minutes are processor time for each decoder.
fuzz:
	$(CARGO) bench --bench torture -- fuzz --minutes $(MINUTES)

# MUTANT selects planted bugs by name.
mutants:
	tests/mutants/run.sh $(MUTANT_ARGS) $(MUTANT)

mutation:
	@CARGO=$(call quoted,$(CARGO)) SIM_SEEDS=$(SIM_SEEDS) .ci/mutation '$(SHARD)' $(call user_path,$(MUTATION_DIR))

mutation-report:
	@.ci/mutation-report $(call user_path,$(MUTATION_DIR))

clean-perf:
	rm -rf $(call user_path,$(PERF_DIR))

# ---- the version of Rust: an older cargo fails on Cargo.toml, and suggests a nightly build ----

RUST_MINOR := 100
ifneq ($(filter-out help clean-perf mutation-report $(if $(PID),perf),$(filter $(TARGETS),$(value MAKECMDGOALS))),)
  FOUND_CARGO := $(shell { $(CARGO) --version; } 2>/dev/null)
  FOUND_RUST  := $(filter 1.%,$(word 2,$(FOUND_CARGO)))
  ifeq ($(FOUND_CARGO),)
    $(error the bank needs Rust 1.$(RUST_MINOR) or later, and cargo does not run; install rustup from https://rustup.rs, and run `rustup default stable` in a new terminal)
  endif
  ifneq ($(and $(FOUND_RUST),$(shell test $(word 2,$(subst ., ,$(FOUND_RUST))) -lt $(RUST_MINOR) && echo older)),)
    $(error the bank needs Rust 1.$(RUST_MINOR) or later, and this is $(FOUND_RUST); run `rustup update stable && rustup default stable` (rustup is at https://rustup.rs))
  endif
endif

# ---- the set file of `make run` and `make perf`: a word after the target, FILE=… or TESTSET=… ----

# The variables that these two targets take. The patterns are those of cargo and of the bank itself.
VARIABLES := FILE TESTSET ARGS FAST PID PERF_BANK PERF_ARGS PERF_NAMED PERF_HTTP PERF_SECONDS PERF_DIR BANK \
	BANK_% CARGO% RUST% CC PATH TMPDIR NO_COLOR MALLOC_CONF

is_file = $(shell test -e $(call quoted,$(1)) && test ! -d $(call quoted,$(1)) && echo yes)
on_command_line = $(findstring command line,$(origin $(1)))

# A name with spaces or parentheses needs quotes, unless the user has given it some.
SET_FILE = $(if $(filter '% "%,$(firstword $(TESTSET)))$(findstring \,$(TESTSET)),$(TESTSET),$(if $(TESTSET),"$(patsubst ~/%,$(HOME)/%,$(TESTSET))"))

GOALS := $(value MAKECMDGOALS)
GOAL  := $(firstword $(filter run perf,$(GOALS)))
ifdef GOAL
  # Make joins its goals with spaces. All that follows the target is tried first, because `my test sets.csv` has a target in its name.
  REST       := $(subst ^$(GOAL) ,,^$(GOALS))
  OTHERS     := $(filter-out $(TARGETS),$(GOALS))
  GOAL_FILE  := $(if $(OTHERS),$(if $(call is_file,$(REST)),$(REST),$(OTHERS)))
  # Many environments have a FILE that means something else.
  NAMED_FILE := $(if $(call on_command_line,FILE),$(if $(filter ~/%,$(firstword $(value FILE))),$(subst ^~,$(HOME),^$(value FILE)),$(value FILE)))
  GIVEN_FILE := $(or $(GOAL_FILE),$(NAMED_FILE))
  SOURCES    := $(if $(GOAL_FILE),word) $(foreach name,FILE TESTSET,$(if $(call on_command_line,$(name)),$(name)))
  UNKNOWN    := $(foreach name,$(filter-out $(VARIABLES),$(.VARIABLES)),$(if $(call on_command_line,$(name)),$(name)))

  $(foreach name,$(UNKNOWN),$(if $(filter %.csv %.CSV %.tsv %.txt,$(value $(name))), \
    $(error `make $(GOAL)` has no variable $(name); to name a set file, write FILE=$(call quoted,$(value $(name)))), \
    $(if $(filter-out run perf,$(filter $(TARGETS),$(GOALS))),, \
      $(warning `make $(GOAL)` has no variable $(name), so it only goes into the environment; `make help` lists the variables))))
  ifneq ($(word 2,$(SOURCES)),)
    $(error `make $(GOAL)` takes one set file; name it after the target, or with FILE=, or with TESTSET=)
  endif
  ifeq ($(strip $(SOURCES))$(GIVEN_FILE),FILE)
    $(error FILE is empty; it names a set file)
  endif
  ifneq ($(and $(filter perf,$(GOAL)),$(strip $(SOURCES)),$(call on_command_line,PID)),)
    $(error `make perf` takes a set file or PID, but not both)
  endif

  ifdef GIVEN_FILE
    ifeq ($(call is_file,$(GIVEN_FILE)),)
      $(error there is no file $(call quoted,$(GIVEN_FILE))$(if $(GOAL_FILE), and no such target); `make $(GOAL)` takes one set file, and `make help` lists the targets)
    endif
    SET_FILE := $(call quoted,$(if $(filter -%,$(firstword $(GIVEN_FILE))),./)$(GIVEN_FILE))
  endif

  # The file is a goal, too. Without a recipe, make would say that there is nothing to be done for it.
  ifdef GOAL_FILE
    .PHONY: always
    Makefile: ;
    %:: always ; @:
  endif
endif

# What `make perf` records: a set file, a running process, or the benchmarks.
ifneq ($(strip $(SOURCES)),)
  PROFILED = run $(SET_FILE) $(ARGS)
else ifneq ($(origin PID),undefined)
  PROFILED = attach '$(strip $(PID))' $(PERF_SECONDS)
else ifneq ($(origin TESTSET),file)
  PROFILED = run $(SET_FILE) $(ARGS)
else
  PROFILED = bench $(PERF_BANK) --seconds $(PERF_SECONDS) $(PERF_ARGS) \
	$(if $(PERF_NAMED),-- --seconds $(PERF_SECONDS) $(PERF_NAMED) $(if $(PERF_HTTP),-- --seconds $(PERF_SECONDS) $(PERF_HTTP)))
endif

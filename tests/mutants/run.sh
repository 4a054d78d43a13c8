#!/usr/bin/env bash
# Plants each bug of this folder in a copy of the sources and runs something that should detect it;
# see docs/internals/testing.md.
#
#   run.sh [--with sim|tests|model|compiler] [--seeds A..B] [--jobs N] [--from NAME] [--limit
#   SECONDS] [NAME...]
#
#   sim       the simulator on these seeds; each failure must also explain itself
#   tests     the unit tests, the golden scripts, and the tests of the log and of copying a bank
#   model     the model checker within its usual bounds, where a rule must break
#   compiler  only checks that each bug fits and builds, which takes seconds
#
# NAME is a file's name without `.bug`. Without one, the first three run the bugs that they must detect:
# tests those with `Tests: yes`, model those with `Model: yes`, and sim all others. Without `--with`,
# the three run one after the other, or sim alone if there is a NAME.
#
# Exit status: 0 if all bugs were detected, 1 if some survived, 2 if a bug does not fit or build.
set -euo pipefail
cd "$(dirname "$0")/../.."

with='' seeds=0..1000 jobs=1 from='' limit=600 names=() arguments=("$@")
while [ $# -gt 0 ]; do
    case $1 in
        --with) with=$2 && shift 2 ;;
        --seeds) seeds=$2 && shift 2 ;;
        --jobs) jobs=$2 && shift 2 ;;
        --from) from=$2 && shift 2 ;;
        --limit) limit=$2 && shift 2 ;;
        -*) echo "$0: unknown option $1" >&2 && exit 2 ;;
        *) names+=("$1") && shift ;;
    esac
done

if [ -z "$with" ] && [ ${#names[@]} -eq 0 ]; then
    worst=0
    for with in sim tests model; do
        status=0
        tests/mutants/run.sh --with "$with" "${arguments[@]}" || status=$?
        [ $status -le $worst ] || worst=$status
    done
    exit $worst
fi
: "${with:=sim}"

case $with in
    sim) build=(build --profile long --bin bank) ;;
    tests) build=(test --profile long --features full) ;;
    model) build=(test --profile long --features full --test model) ;;
    compiler) build=(check --lib) ;;
    *) echo "$0: --with $with: must be sim, tests, model or compiler" >&2 && exit 2 ;;
esac

scratch=$PWD/target/mutants
tree=$scratch/tree
log=$scratch/log

fail() {
    echo "error: $1" >&2
    exit 2
}

find_bug() {
    [ -f "tests/mutants/$1.bug" ] || fail "no planted bug is called $1"
    echo "tests/mutants/$1.bug"
}

export CARGO_INCREMENTAL=1

build() {
    local only=()
    case $with in
        tests) only=(--lib --test core --no-run) ;;
        model) only=(--no-run) ;;
    esac
    (cd "$tree" && CARGO_TARGET_DIR=$scratch/build cargo "${build[@]}" "${only[@]}" --quiet) >"$log" 2>&1
}

# The `look_with_…` functions set `seed` to the first seed that failed, if there are seeds, and
# `said` to the reason of the failure. If nothing failed, they set `verdict`.
look() {
    verdict='' seed='' said=''
    case $with in
        compiler) if [ "$bug" = healthy ]; then verdict=SURVIVED; else said=builds; fi ;;
        sim) look_with_sim ;;
        *) look_with_tests ;;
    esac
}

look_with_sim() {
    local status=0
    timeout "$limit" "$scratch/build/long/bank" sim --seeds "$seeds" --jobs "$jobs" >"$log" 2>&1 || status=$?
    case $status in
        0) verdict=SURVIVED && return ;;
        124) seed=? said='hangs: not quiescent' && return ;;
    esac
    # A failure without a seed is one of the run itself: wrong arguments, or too little memory.
    local line
    line=$(grep -m 1 -E '^seed [0-9]+:' "$log") || { tail -n 5 "$log" >&2 && fail "the simulator ended with status $status"; }
    seed=${line#seed } && seed=${seed%%:*}
    said=$(grep -o -m 1 -E '\b[PBTLJQOWRHG][0-9]:|not quiescent|unanswered|spins' <<<"$line" | head -n 1) || said='a panic'
    case $said in [PBTLJQOWRHG][0-9]:) said=${said%:} && tells "rule $said broke" ;; esac
    tells "repeat it with: bank sim --seed $seed --log"
    tells ' last:'
    ! grep -q '^the repeated run ended differently' "$log" || fail "seed $seed ends differently when it is repeated, see $log"
}

# The report of a failure must also contain this text.
tells() {
    grep -q -F -- "$1" "$log" || fail "the story of the failure does not say '$1', see $log"
}

look_with_tests() {
    local status=0 failed
    if [ "$with" = model ]; then look_with_model && return; fi
    try "$limit" --lib || status=$?
    [ $status != 0 ] || try "$limit" --test core -- golden:: wal:: || status=$?
    [ $status != 0 ] || try_copies || status=$?
    case $status in
        0) verdict=SURVIVED && return ;;
        124) said='caught: hangs' && return ;;
    esac
    failed=$(sed -n -E 's/^test (.*) \.\.\. FAILED$/\1/p' "$log")
    [ -n "$failed" ] || { tail -n 5 "$log" >&2 && fail "the tests ended with status $status"; }
    said="caught: $(head -n 1 <<<"$failed")"
    [ "$(wc -l <<<"$failed")" = 1 ] || said+=", $(($(wc -l <<<"$failed") - 1)) more"
}

# Few bugs get this far, so these tests are built only now. The compiler and real servers reserve
# more address space than `try` allows.
try_copies() {
    local cargo=(env -C "$tree" "CARGO_TARGET_DIR=$scratch/build" cargo "${build[@]}" --test e2e)
    "${cargo[@]}" --no-run >"$log" 2>&1 && timeout "$limit" "${cargo[@]}" -- copy:: --skip ::interop_ >"$log" 2>&1
}

# Runs one configuration after the other until one reports a violated rule. Missing events or a
# different number of states are no violation. Time and memory are limited, because a bug may
# multiply the states. Neighbouring bugs are alike, so the last successful configurations go first.
successful=()
look_with_model() {
    local configuration listed broken other=''
    try "$limit" -- --list || fail 'the tests of the model cannot be listed'
    listed=$(sed -n -E 's/^([a-z0-9_:]+): test$/\1/p' "$log")
    for configuration in $(printf '%s\n' "${successful[@]}" "$listed" | awk '!seen[$0]++'); do
        try 120 -- --exact "$configuration" && continue
        # The core's own assertions name the rule as well, but not always in the first line.
        broken=$(sed -n -E "s/.*broken: ([PBTL][0-9]|the core's own assertions).*/\1/p; s/^([PBTL][0-9]): .*/\1/p" "$log" | head -n 1)
        if [ -n "$broken" ]; then
            successful=("$configuration" "${successful[@]}")
            said="caught: $broken in $configuration" && return
        fi
        [ "$bug" != healthy ] || { said=$configuration && return; }
        other=', no rule broke'
    done
    verdict=SURVIVED$other
}

# Runs the built tests with a time limit in seconds and 6 GiB of memory.
try() {
    local seconds=$1
    shift
    (cd "$tree" && ulimit -v 6291456 && CARGO_TARGET_DIR=$scratch/build timeout "$seconds" cargo "${build[@]}" "$@") \
        >"$log" 2>&1
}

# New modification times, so that the results of an interrupted run do not count as up to date.
rm -rf "$tree"
mkdir -p "$tree"
cp -R .cargo Cargo.toml Cargo.lock src bin benches data docs tests "$tree"
cp -R src "$tree/healthy"
rustc --edition 2024 -O -o "$scratch/plant" tests/mutants/plant.rs

bugs=()
if [ ${#names[@]} -gt 0 ]; then
    for name in "${names[@]}"; do
        bug=$(find_bug "$name")
        bugs+=("$bug")
    done
else
    [ -z "$from" ] || from=$(find_bug "$from")
    for bug in tests/mutants/*.bug; do
        tool=sim
        ! grep -q -x 'Tests: yes' "$bug" || tool=tests
        ! grep -q -x 'Model: yes' "$bug" || tool=model
        [ "$with" = compiler ] || [ "$with" = $tool ] || continue
        [[ $bug < $from ]] || bugs+=("$bug")
    done
fi

row='%-40s %-9s %6s  %-20s %5s\n'
printf "$row" bug rules seed named s
survivors=()
for bug in healthy "${bugs[@]}"; do
    begun=$SECONDS rules='' name=${bug##*/} name=${name%.bug}
    if [ "$bug" != healthy ]; then
        rules=$(sed -n 's/^Rules: //p' "$bug")
        changed=$({ cd "$tree" && "$scratch/plant"; } <"$bug" 2>"$log") \
            || { cat "$log" >&2 && fail "$name no longer fits the sources"; }
    fi
    if build; then
        look
    elif [ "$with" = compiler ]; then
        verdict='DOES NOT BUILD'
    else
        cat "$log" >&2 && fail "$name does not build"
    fi
    if [ "$bug" != healthy ]; then
        for file in $changed; do cp "$tree/healthy/${file#src/}" "$tree/$file"; done
        [ -z "$verdict" ] || survivors+=("$name")
    elif [ -z "$verdict" ]; then
        # A test that fails without a planted bug detects nothing.
        cat "$log" >&2
        fail "without a planted bug it fails too: ${seed:+seed $seed }$said"
    else
        verdict=passes
    fi
    printf "$row" "$name" "$rules" "$seed" "${verdict:-$said}" $((SECONDS - begun))
done
[ "$with" != sim ] || with="seeds $seeds"
[ ${#survivors[@]} -eq 0 ] || { echo "survived $with: ${survivors[*]}" && exit 1; }

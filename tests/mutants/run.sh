#!/usr/bin/env bash
# Builds a copy of the sources that has all bugs of this folder behind a switch, and runs each bug
# against the check that its record names; see docs/internals/testing.md.
#
#   run.sh [--seeds A..B] [--jobs N] [NAME...]
#
# NAME is a file's name without `.bug`. If the recorded seed misses its bug, the simulator tries
# these seeds, and the first that fails goes into the record.
#
# Exit status: 0 if all bugs were caught, 1 if some were not, 2 if a bug does not fit or build.
#
# xargs calls some of the functions.
# shellcheck disable=SC2317
set -euo pipefail
cd "$(dirname "$0")/../.."

export seeds=0..2000 records=$PWD/tests/mutants scratch=$PWD/target/mutants
jobs=$(getconf _NPROCESSORS_ONLN) names=()
while [ $# -gt 0 ]; do
    case $1 in
        --seeds) seeds=$2 && shift 2 ;;
        --jobs) jobs=$2 && shift 2 ;;
        *) names+=("$1") && shift ;;
    esac
done
[ ${#names[@]} -gt 0 ] || mapfile -t names < <(basename -s .bug "$records"/*.bug)
for name in "${names[@]}"; do
    [ -f "$records/$name.bug" ] || { echo "error: no option or planted bug is called $name" >&2 && exit 2; }
done

check_of() { sed -n 's/^Caught by: //p' "$records/$1.bug"; }

# Files that have not changed keep their times, so that a second run builds nothing.
plant() {
    rm -rf "$scratch"/{new,logs,programs}
    mkdir -p "$scratch"/{new,logs,programs,tree}
    cp -R .cargo Cargo.toml Cargo.lock Makefile ./*.md src bin benches data docs tests "$scratch/new"
    mkdir "$scratch/new/examples" && cp examples/*.rs "$scratch/new/examples"
    rustc --edition 2024 -O -o "$scratch/plant" tests/mutants/plant.rs
    cd "$scratch/new"
    "$scratch/plant" || exit 2
    find . -type f | while read -r file; do
        ! cmp -s "$file" "../tree/$file" || touch -r "../tree/$file" "$file"
    done
    cd .. && rm -r tree && mv new tree && cd tree
}

# Builds test programs, and links each under the name of its target.
build() {
    CARGO_TARGET_DIR=$scratch/build cargo test --features full --no-run --message-format json-render-diagnostics "$@" |
        sed -n -E 's|.*"executable":"([^"]*/([a-z0-9]+)-[0-9a-f]+)".*|\2 \1|p' |
        while read -r target path; do ln -s "$path" "$scratch/programs/${target/shardpaxosbank/lib}"; done || exit 2
}

# Runs a check. Its time and memory are limited, because a bug may loop or multiply the states of a
# model. Real servers reserve more address space than they use.
run() (
    [ "$1" = e2e ] || ulimit -v 8388608
    case $1 in
        seed) timeout 300 "$scratch/build/long/bank" sim --seed "$2" ;;
        seeds) timeout 3600 "$scratch/build/long/bank" sim --jobs 1 --seeds "$2" ;;
        *) PROPTEST_DISABLE_FAILURE_PERSISTENCE=1 timeout 300 "$scratch/programs/$1" --exact "$2" ;;
    esac 2>&1
)

# Whether a log shows a failure. A model must name a broken rule, and not just count other states.
# The simulator must be able to repeat its run.
shows_failure() {
    case $1 in
        seed) grep -q '^repeat it with: ' "$2" && ! grep -q '^the repeated run ended differently' "$2" ;;
        model) grep -q -E "broken: |\b[PBTLM][0-9]: " <(grep -A 9 'panicked at' "$2") ;;
        *) grep -q '^test result: FAILED' "$2" ;;
    esac
}

judge() {
    local log=$scratch/logs/$1 kind check verdict=caught
    read -r kind check < <(check_of "$1")
    PLANTED_BUG=$1 run "$kind" "$check" >"$log"
    if [ "$kind" = seed ] && ! shows_failure seed "$log"; then
        PLANTED_BUG=$1 run seeds "$seeds" >"$log"
        check=$(sed -n -E 's/^repeat it with: bank sim --seed ([0-9]+).*/\1/p' "$log")
        [ -z "$check" ] || sed -i "s/^Caught by: .*/Caught by: seed $check/" "$records/$1.bug"
    fi
    shows_failure "$kind" "$log" || verdict=SURVIVED
    printf '%-8s %4d s  %-46s %s\n' "$verdict" "$SECONDS" "$1" "$kind $check"
    [ "$verdict" = caught ]
}

# A check that fails without a planted bug catches nothing.
judge_healthy() {
    run "$1" "$2" >"$scratch/logs/$1 $2" || { echo "FAILS WITHOUT A BUG: $1 $2" && false; }
}

checks() { for name in "${names[@]}"; do check_of "$name"; done | sort -u; }

plant
kinds=$(checks | cut -d ' ' -f 1)
# Scripted tests are short, so they do without optimisation.
! grep -q -E 'lib|core|e2e' <<<"$kinds" || build --lib --test core --test e2e
# The simulator may have to search thousands of seeds.
faster=(--config=profile.long.package.shardpaxosbank.{debug-assertions=false,codegen-units=4})
! grep -q -E 'seed|model' <<<"$kinds" || build --profile long "${faster[@]}" --test model
echo "built after $SECONDS s"

export -f check_of run shows_failure judge judge_healthy
status=0
printf '%s\n' "${names[@]}" | xargs -P "$jobs" -L 1 bash -c 'judge "$@"' bash || status=1
checks | xargs -P "$jobs" -L 1 bash -c 'judge_healthy "$@"' bash || status=1
if [ "$status" = 0 ]; then
    echo "all ${#names[@]} planted bugs were caught, after $SECONDS s"
else
    echo "error: see the lines in capitals above, and their logs in $scratch/logs" >&2
fi
exit "$status"

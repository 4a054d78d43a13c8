#!/usr/bin/env bash
# Shows where each server spends its time: records a bank with perf, and lists the hottest functions of each thread. If inferno
# is installed, it also draws a flamegraph of each.
#
#   perf.sh FOLDER bench [FLAG OF bank bench...] [-- FLAG OF bank bench --named...]
#   perf.sh FOLDER run FILE [FLAG OF bank run...]
#   perf.sh FOLDER attach PID SECONDS
#
# The first two profile the release build, or the executable that the variable BANK names. Frame pointers would make call graphs
# cheaper to record, but cost that build more than 2 % of its throughput.
set -euo pipefail
export LC_ALL=C
usage='usage: perf.sh FOLDER bench|run|attach ...'
dir=$(realpath -m "${1:?$usage}")
mode=${2:?$usage}
shift 2
page=$dir/index.html

fail() {
    echo "make perf: $*" >&2
    exit 1
}

has_inferno() { command -v inferno-flamegraph >/dev/null && command -v inferno-collapse-perf >/dev/null; }

# Sets `bank` to the executable.
build() {
    if [ -n "${BANK:-}" ]; then
        bank=$(command -v "$BANK") || fail "BANK names $BANK, which is not an executable; without BANK, the bank is built"
        return
    fi
    local checkout cargo
    checkout=$(dirname "$0")/..
    read -ra cargo <<<"${CARGO:-cargo}"
    "${cargo[@]}" build --manifest-path "$checkout/Cargo.toml" --release --bin bank
    bank=${CARGO_TARGET_DIR:-$checkout/target}/release/bank
}

# Lists the hottest functions in the recording $1, with the option $2, among those that match $3. Tabs separate the columns,
# because the names of threads and functions contain spaces.
hottest() {
    perf report -i "$1" --stdio "$2" --no-inline -g none --sort comm,symbol --percent-limit 0.02 \
        --field-separator $'\t' 2>/dev/null |
        sed -E '/^#/d; /^\s*$/d; s/ *\t */\t/g; s/ +$//; s/%\t[0-9.]+%/%/' | sort -t $'\t' -k2,2V -s |
        awk -F '\t' -v wanted="$3" '$3 !~ wanted { next }
            $2 != last { last = $2; shown = 0; print "" } shown++ < 12 { printf "%7s  %-15s  %.105s\n", $1, $2, $3 }
            END { if (!NR) print "no samples: the process was idle" }'
}

# Draws the threads of the load $1, and prints their part of the page.
flamegraphs() {
    local load=$1 thread
    # Leaves out the frames that all Rust threads share before their own work begins. Times are in
    # nanoseconds.
    perf script -i "$dir/$load/perf.data" --no-inline 2>/dev/null | inferno-collapse-perf -q |
        sed -E 's/^([^;]*);.*;std::sys::backtrace::__rust_begin_short_backtrace;/\1;/' >"$dir/$load/folded"
    # A thread that ran for less than 50 ms has too few samples.
    awk '{ ran[substr($0, 1, index($0, ";") - 1)] += $NF } END { for (name in ran) if (ran[name] >= 5e7) print name }' \
        "$dir/$load/folded" | sort -V | while read -r thread; do
        # inferno writes the spaces in a thread's name as underscores.
        awk -F ';' -v thread="$thread" '$1 == thread' "$dir/$load/folded" |
            inferno-flamegraph -q --countname ns --title "${thread//_/ }" >"$dir/$load/$thread.svg"
        echo "<p><object data=\"$load/$thread.svg\" type=\"image/svg+xml\" width=\"100%\"></object></p>"
    done
}

# profile LOAD TITLE [ARGUMENT OF perf record...]
profile() {
    local load=$1 title=$2 status=0 stacks=dwarf,8192
    shift 2
    # The build of `make run` has frame pointers.
    [[ $bank != */quick/bank* ]] || stacks=fp
    rm -rf "${dir:?}/$load"
    mkdir "$dir/$load"
    # Without -N, perf would keep a copy of every build in the home directory.
    perf record -q -N -e cpu-clock --call-graph $stacks -o "$dir/$load/perf.data" "$@" >"$dir/$load/load.out" || status=$?
    # A set file may end with unknown outcomes (3), and an attached process before the time is up (143).
    case $mode:$status in *:0 | run:3 | attach:143) ;; *) fail "the recording ended with status $status" ;; esac
    cat "$dir/$load/load.out"
    printf '\n%s\n' "$title: hottest functions by thread (S1, S2, ... are the servers)"
    hottest "$dir/$load/perf.data" --no-children .
    printf '\n%s\n' "$title: the bank's own functions, each with everything that it calls"
    hottest "$dir/$load/perf.data" --children '^... <?shardpaxosbank::[^{]*$'
    printf '\n%s\n\n' "Call graphs:  perf report -i $dir/$load/perf.data --no-inline --sort comm,symbol -g graph,0.05"
    if has_inferno; then
        echo "<h2>$title</h2>" >>"$page"
        flamegraphs "$load" >>"$page"
    fi
}

# These checks come first, because the build takes minutes.
command -v perf >/dev/null ||
    fail 'perf is missing; install the package linux-perf (Debian), linux-tools-generic (Ubuntu) or perf (Fedora, Arch)'
perf record -q -e cpu-clock -o /dev/null true 2>/dev/null ||
    fail 'perf may not record here; as root, or after sysctl kernel.perf_event_paranoid=1, it may'
mkdir -p "$dir"
rm -f "$page"
! has_inferno || echo '<!DOCTYPE html><meta charset="utf-8"><title>Where the time goes</title><h1>Where the time goes</h1>' >"$page"

case $mode in
    bench)
        build
        plain=()
        while [ $# -gt 0 ] && [ "$1" != -- ]; do
            plain+=("$1")
            shift
        done
        profile plain 'Plain batches' -F 499 -- "$bank" bench "${plain[@]}"
        [ $# = 0 ] || profile named 'Named accounts' -F 499 -- "$bank" bench --named "${@:2}"
        ;;
    run)
        [ -r "${1:-}" ] || fail "${1:-}: cannot be read; TESTSET names a set file"
        build
        # Most set files end within a second, so they need more samples.
        profile run 'The set file' -F 1999 -- "$bank" run --no-interactive "$@"
        ;;
    attach)
        read -ra pids <<<"${1//,/ }"
        [ ${#pids[@]} -gt 0 ] || fail "PID is empty; \`pgrep -x bank\` lists the processes of banks"
        for pid in "${pids[@]}"; do
            [[ $pid =~ ^[0-9]+$ && -d /proc/$pid ]] || fail "there is no process $pid; \`pgrep -x bank\` lists those of banks"
            bank=$(readlink "/proc/$pid/exe") || fail "process $pid belongs to another user; run this as that user or as root"
        done
        echo "recording for $2 s" >&2
        profile attached "Process ${pids[*]}" -F 999 -p "$(IFS=, && echo "${pids[*]}")" -- sleep "$2"
        ;;
    *) fail "$usage" ;;
esac

if has_inferno; then
    echo "Flamegraphs:  $page"
else
    echo 'Flamegraphs need inferno:  cargo install --locked inferno'
fi

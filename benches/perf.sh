#!/usr/bin/env bash
# Shows where each server spends its time: drives a bank with `bank bench` under `perf record`,
# lists the hottest functions of each thread, and draws a flamegraph for each.
#
#   perf.sh FOLDER [FLAG OF bank bench...] [-- FLAG OF bank bench --named...]
#
# The script profiles the usual build, or the executable that the variable BANK names. Frame pointers
# would make call graphs cheaper to record, but cost the bank more than 2 % of its throughput. It
# installs inferno, which draws the flamegraphs, into FOLDER.
set -euo pipefail
dir=$(realpath -m "${1:?usage: perf.sh FOLDER [FLAG OF bank bench...] [-- FLAG OF bank bench --named...]}")
shift
bank=target/release/bank
if [ -n "${BANK:-}" ]; then
    found=$(command -v "$BANK") || {
        echo "make perf: BANK names $BANK, which is not an executable; without BANK, the bank is built" >&2
        exit 1
    }
    bank=$(realpath "$found")
fi
cd "$(dirname "$0")/.."

inferno=0.12.3
read -ra cargo <<<"${CARGO:-cargo}"
tools=$dir/inferno-$inferno

command -v perf >/dev/null || {
    echo 'make perf: perf is missing; install the package linux-perf (Debian), linux-tools-generic (Ubuntu) or perf' \
        '(Fedora, Arch)' >&2
    exit 1
}
# Checks this first, because the build takes minutes.
perf record -q -e cpu-clock -o /dev/null true 2>/dev/null || {
    echo 'make perf: perf may not record here; as root, or after sysctl kernel.perf_event_paranoid=1, it may' >&2
    exit 1
}
mkdir -p "$dir"
[ -n "${BANK:-}" ] || "${cargo[@]}" build --release --bin bank
if ! [ -x "$tools/bin/inferno-flamegraph" ]; then
    "${cargo[@]}" install inferno --version "$inferno" --locked --root "$tools" --target-dir "$dir/build-of-tools"
    rm -rf "$dir/build-of-tools"
fi

# Lists the hottest functions in the recording $1. Tabs separate the columns, because the names of
# threads and functions contain spaces.
hottest() {
    perf report -i "$1" --stdio --no-children --no-inline -g none --sort comm,symbol --percent-limit 0.02 \
        --field-separator $'\t' 2>/dev/null |
        sed -E '/^#/d; /^\s*$/d; s/ *\t */\t/g; s/ +$//' | sort -t $'\t' -k2,2V -s |
        awk -F '\t' '$2 != last { last = $2; shown = 0; print "" } shown++ < 12 { printf "%7s  %-15s  %s\n", $1, $2, $3 }'
}

# Draws the threads of the load $1, and prints their part of the page.
flamegraphs() {
    local load=$1 thread
    # Leaves out the frames that all Rust threads share before their own work begins. Times are in
    # nanoseconds.
    perf script -i "$dir/$load/perf.data" --no-inline 2>/dev/null | "$tools/bin/inferno-collapse-perf" -q |
        sed -E 's/^([^;]*);.*;std::sys::backtrace::__rust_begin_short_backtrace;/\1;/' >"$dir/$load/folded"
    # A thread that ran for less than 50 ms has too few samples.
    awk '{ ran[substr($0, 1, index($0, ";") - 1)] += $NF } END { for (name in ran) if (ran[name] >= 5e7) print name }' \
        "$dir/$load/folded" | sort -V | while read -r thread; do
        # inferno writes the spaces in a thread's name as underscores.
        awk -F ';' -v thread="$thread" '$1 == thread' "$dir/$load/folded" |
            "$tools/bin/inferno-flamegraph" -q --countname ns --title "${thread//_/ }" >"$dir/$load/$thread.svg"
        echo "<p><object data=\"$load/$thread.svg\" type=\"image/svg+xml\" width=\"100%\"></object></p>"
    done
}

# profile LOAD TITLE [FLAG OF bank bench...]
profile() {
    local load=$1 title=$2
    shift 2
    mkdir "$dir/$load"
    perf record -q -e cpu-clock -F 499 --call-graph dwarf,4096 -o "$dir/$load/perf.data" -- \
        "$bank" bench "$@" >"$dir/$load/load.out"
    echo "$title: hottest functions by thread (S1, S2, ... are the servers)"
    hottest "$dir/$load/perf.data"
    echo "<h2>$title</h2>" >>"$page"
    flamegraphs "$load" >>"$page"
    echo
    cat "$dir/$load/load.out"
    echo
}

rm -rf "$dir/plain" "$dir/named"
page=$dir/index.html
echo '<!DOCTYPE html><meta charset="utf-8"><title>Where the time goes</title><h1>Where the time goes</h1>' >"$page"
plain=()
while [ $# -gt 0 ] && [ "$1" != -- ]; do
    plain+=("$1")
    shift
done
profile plain 'Plain batches' "${plain[@]}"
[ $# = 0 ] || profile named 'Named accounts' --named "${@:2}"

cat <<END
Flamegraphs:  $page
Call graphs:  perf report -i $dir/plain/perf.data --no-children --sort comm,symbol   (or named/perf.data)
Attach to a running one:  perf record -e cpu-clock -F 499 --call-graph dwarf,4096 -p \$(pgrep -xo bank) -- sleep 10
                   live:  perf top -e cpu-clock -p \$(pgrep -xo bank) --sort comm,symbol
END

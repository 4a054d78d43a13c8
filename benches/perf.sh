#!/usr/bin/env bash
# Shows where the time goes: records a bank with perf, and prints a summary of each load (perf-summary.awk). The
# lists for each thread go to FOLDER/LOAD/functions.txt. If inferno is installed, it also draws a flamegraph of each thread.
#
#   perf.sh FOLDER bench [FLAG OF bank bench...] [-- FLAG OF bank bench --named... [-- FLAG FOR SINGLE HTTP REQUESTS...]]
#   perf.sh FOLDER run FILE [FLAG OF bank run...]
#   perf.sh FOLDER attach PID SECONDS
#
# The first two profile the release build, or the executable that the variable BANK names. Frame pointers would make call graphs
# cheaper to record, but cost that build more than 2 % of its throughput.
#
# A function's time includes its closures, inlined code and calls into the standard library. Kernel time is charged to its
# caller, as in `Wal::commit (fdatasync)`. Time spent blocked does not count. A trial recording precedes the build. If perf
# refuses call graphs, the report has no callers, so much of the kernel's time belongs to no activity.
set -euo pipefail
export LC_ALL=C
usage='usage: perf.sh FOLDER bench|run|attach ...'
dir=$(realpath -m "${1:?$usage}")
mode=${2:?$usage}
shift 2
page=$dir/index.html
here=$(dirname "$0")
# The folders of the recorded loads, and their titles.
loads=()
titles=()
# The length of the recording, if it is set here and not by the load.
seconds=
# The options of `perf record`, and whether they include call graphs.
options=()
has_stacks=yes

fail() {
    echo "make perf: $*" >&2
    exit 1
}

has_inferno() { command -v inferno-flamegraph >/dev/null && command -v inferno-collapse-perf >/dev/null; }

# binutils can decode the names of Rust functions, which many builds of perf cannot.
has_binutils() { c++filt --version >/dev/null 2>&1; }

# Copies its input, and decodes the names in it.
readable() { if has_binutils; then c++filt --no-verbose --no-recurse-limit; else cat; fi; }

# Sets `bank` to the executable, which may not be built yet.
locate() {
    if [ -n "${BANK:-}" ]; then
        bank=$(command -v "$BANK") || fail "BANK names $BANK, which is not an executable; without BANK, the bank is built"
    else
        bank=${CARGO_TARGET_DIR:-$here/../target}/release/bank
    fi
}

build() {
    [ -z "${BANK:-}" ] || return 0
    local cargo
    read -ra cargo <<<"${CARGO:-cargo}"
    [ -e "$bank" ] || echo 'make perf: first the optimised bank is built, which takes about ten minutes on two cores' >&2
    "${cargo[@]}" build --manifest-path "$here/../Cargo.toml" --release --bin bank
}

# Records for a moment with the options $@, and prints what perf says. With -q, perf would not say why it fails. The file is
# beside the real recordings, because perf cannot write to every file system.
try_recording() {
    local status=0
    perf record "$@" -o "$dir/trial.data" -- true 2>&1 || status=$?
    rm -f "$dir/trial.data"
    return "$status"
}

# choose_options FREQUENCY [OPTION OF perf record...]
# Sets `options` to those of a recording that works here. This comes before the build, which takes minutes.
choose_options() {
    local stacks=dwarf,8192 said
    # The build of `make run` has frame pointers.
    [[ $bank != */quick/bank* ]] || stacks=fp
    # Without -N, perf would keep a copy of every build in the home directory.
    options=(-N -e cpu-clock -F "$@")
    if try_recording "${options[@]}" --call-graph "$stacks" >/dev/null; then
        options+=(--call-graph "$stacks")
    elif said=$(try_recording "${options[@]}"); then
        has_stacks=
        echo "make perf: perf refuses --call-graph $stacks here, so the report has no callers and no flamegraphs" >&2
    else
        fail "\`perf record ${options[*]}\` fails here:
${said:-(it gives no reason)}
If permission is the problem, run this as root, or after sysctl kernel.perf_event_paranoid=1."
    fi
}

# Prints the path $1, relative if it is below the working directory.
shown() { realpath -m --relative-base=. "$1"; }

# Prints the rate of the load that has written the output $1.
rate() {
    case $mode in
        bench) grep -m 1 'transfers/s committed' "$1" || echo "its rate is in $(shown "$1")" ;;
        attach) echo 'perf cannot see the rate; the console and the prompt show it' ;;
        # Each line is a set. Its time follows from its count and its rate, so a set without commits has none.
        run) grep -o '"performance":.*' "$1" | awk '
            function field(name) {
                return match($0, "\"" name "\":[0-9.e+-]+") ? substr($0, RSTART + length(name) + 3, RLENGTH - length(name) - 3) + 0 : 0
            }
            field("throughput_tps") > 0 { committed += field("committed"); seconds += field("committed") / field("throughput_tps") }
            END {
                if (committed) printf "%.0f transfers/s committed, %d in all\n", committed / seconds, committed
                else print "no transfer was committed"
            }' ;;
    esac
}

# Says how to get more samples.
remedy() {
    case $mode in
        bench) echo "Run longer:  make perf PERF_SECONDS=60" ;;
        run) echo "Use a file with 100,000 transfers or more, or a steady load in its place:  make perf" ;;
        attach) echo "Keep the bank busy with requests, and record for longer:  make perf PID=$targets PERF_SECONDS=$((${seconds%.*} + 50))" ;;
    esac
}

# Lists the functions of each thread in the recording $1, with the option $2, among those that match $3. Tabs separate the
# columns, because the names of threads and functions contain spaces. A name with all its generic arguments can fill a page.
by_thread() {
    perf report -i "$1" --stdio "$2" --no-inline -g none --sort comm,symbol --percent-limit 0.02 \
        --field-separator $'\t' 2>/dev/null | readable |
        sed -E '/^#/d; /^\s*$/d; s/ *\t */\t/g; s/ +$//; s/%\t[0-9.]+%/%/' | sort -t $'\t' -k2,2V -s |
        awk -F '\t' -v wanted="$3" '$3 !~ wanted { next }
            $2 != last { last = $2; print "" } { printf "%7s  %-15s  %.200s\n", $1, $2, $3 }'
}

# Draws the threads of the load $1, and prints their part of the page.
flamegraphs() {
    local load=$1 thread
    # Leaves out the frames that all Rust threads share before their own work begins. Times are in
    # nanoseconds.
    perf script -i "$dir/$load/perf.data" --no-inline 2>/dev/null | readable | inferno-collapse-perf -q |
        sed -E 's/^([^;]*);.*;std::sys::backtrace::__rust_begin_short_backtrace[^;]*;/\1;/' >"$dir/$load/folded"
    # A thread that ran for less than 50 ms has too few samples.
    awk '{ ran[substr($0, 1, index($0, ";") - 1)] += $NF } END { for (name in ran) if (ran[name] >= 5e7) print name }' \
        "$dir/$load/folded" | sort -V | while read -r thread; do
        # inferno writes the spaces in a thread's name as underscores.
        awk -F ';' -v thread="$thread" '$1 == thread' "$dir/$load/folded" |
            inferno-flamegraph -q --countname ns --title "${thread//_/ }" >"$dir/$load/$thread.svg"
        echo "<p><object data=\"$load/$thread.svg\" type=\"image/svg+xml\" width=\"100%\"></object></p>"
    done
}

# profile LOAD TITLE COMMAND...
profile() {
    local load=$1 title=$2 status=0 rate rows='' names=--demangle
    shift 2
    rm -rf "${dir:?}/$load"
    mkdir "$dir/$load"
    perf record -q "${options[@]}" -o "$dir/$load/perf.data" -- "$@" >"$dir/$load/load.out" || status=$?
    # A set file may end with unknown outcomes (3), and an attached process before the time is up (143).
    case $mode:$status in
        *:0 | run:3 | attach:143) ;;
        *) fail "the recording ended with status $status; the output so far is in $(shown "$dir/$load/load.out")" ;;
    esac
    rate=$(rate "$dir/$load/load.out" || true)
    [ "$mode" != run ] || rows=$(grep -o '"outcome":' "$dir/$load/load.out" | wc -l || true)
    printf '\n== %s: %s\n' "$title" "$rate"
    # The summary needs the encoded names, because only they show the module that defines a method.
    ! has_binutils || names=--no-demangle
    # perf refuses to list a recording without samples. The stacks are read whole, because the kernel alone can have 35 frames.
    { perf script -i "$dir/$load/perf.data" --no-inline "$names" -F comm,tid,period,ip,sym,dso 2>/dev/null || true; } |
        awk -v remedy="$(remedy)" -v ranking="$dir/$load/functions.txt" -v seconds="$seconds" -v rows="$rows" \
            -f "$here/perf-samples.awk" -f "$here/perf-activities.awk" -f "$here/perf-summary.awk"
    case $bank in
        */quick/bank* | */debug/bank*) echo 'This build is not optimised, so its proportions are not those of the release build.' ;;
    esac
    loads+=("$load")
    titles+=("$title")
}

# Writes the lists of each thread of the load $1.
details() {
    local data=$dir/$1/perf.data lists=$dir/$1/functions.txt
    {
        echo 'Each thread, by the time in the function itself'
        by_thread "$data" --no-children .
        if [ -n "$has_stacks" ]; then
            printf '\n%s\n' "Each thread, by the time in the bank's own functions and everything that they call"
            by_thread "$data" --children '^... <?shardpaxosbank::[^{]*$'
        fi
    } >>"$lists"
    printf '%-13s %s\n' 'Full lists:' "$(shown "$lists")"
    [ -z "$has_stacks" ] ||
        printf '%-13s %s\n' 'Call graphs:' "perf report -i $(printf %q "$(shown "$data")") --no-inline --sort comm,symbol -g graph,0.05"
}

# Prints the page with the flamegraphs of all loads.
flamegraph_page() {
    local i
    echo '<!DOCTYPE html><meta charset="utf-8"><title>Where the time goes</title><h1>Where the time goes</h1>'
    for i in "${!loads[@]}"; do
        echo "<h2>${titles[i]}</h2>"
        flamegraphs "${loads[i]}"
    done
}

command -v perf >/dev/null ||
    fail 'perf is missing; install the package linux-perf (Debian), linux-tools-generic (Ubuntu) or perf (Fedora, Arch)'
mkdir -p "$dir"
rm -f "$page"

case $mode in
    bench)
        locate
        choose_options 499
        build
        plain=()
        while [ $# -gt 0 ] && [ "$1" != -- ]; do
            plain+=("$1")
            shift
        done
        profile plain 'Plain batches' "$bank" bench "${plain[@]}"
        named=()
        while shift && [ $# -gt 0 ] && [ "$1" != -- ]; do
            named+=("$1")
        done
        [ ${#named[@]} = 0 ] || profile named 'Named accounts' "$bank" bench --named "${named[@]}"
        [ $# -le 1 ] || profile http 'Single HTTP requests' "$bank" bench --named --http --batch 1 --in-flight 1 "${@:2}"
        ;;
    run)
        [ -r "${1:-}" ] || fail "${1:-}: cannot be read; FILE names a set file"
        locate
        # Most set files end within a second, so they need more samples.
        choose_options 1999
        build
        # The rate comes from the JSON, and the bank refuses a flag that is given twice.
        [[ " ${*:2} " == *' --json '* ]] || set -- "$@" --json
        profile run 'The set file' "$bank" run --no-interactive "$@"
        ;;
    attach)
        read -ra pids <<<"${1//,/ }"
        [ ${#pids[@]} -gt 0 ] || fail "PID is empty; \`pgrep -x bank\` lists the processes of banks"
        for pid in "${pids[@]}"; do
            [[ $pid =~ ^[0-9]+$ && -d /proc/$pid ]] || fail "there is no process $pid; \`pgrep -x bank\` lists those of banks"
            bank=$(readlink "/proc/$pid/exe") || fail "process $pid belongs to another user; run this as that user or as root"
        done
        targets=$(IFS=, && echo "${pids[*]}")
        seconds=${2:-}
        [[ $seconds =~ ^(0|[1-9][0-9]*)(\.[0-9]+)?$ ]] || fail "PERF_SECONDS is '$seconds'; it must be a number of seconds"
        choose_options 999 -p "$targets"
        echo "recording for $seconds s" >&2
        profile attached "PID $targets" sleep "$seconds"
        ;;
    *) fail "$usage" ;;
esac

# The summaries come first, because the lists and pictures take longer.
echo
for load in "${loads[@]}"; do
    details "$load"
done
[ -n "$has_stacks" ] || exit 0
if has_inferno; then
    flamegraph_page >"$page"
    echo "Flamegraphs:  $(shown "$page")"
else
    echo 'Flamegraphs need inferno:  cargo install --locked inferno'
fi

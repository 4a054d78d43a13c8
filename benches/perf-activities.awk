# Decides which activity a sample of perf-samples.awk belongs to.
#
# The table below gives activities to source paths, to modules of libraries, and to system calls, which end in "()". The longest
# path that matches a function applies. The system call is looked up first, and then the stack from the inside out. So the time
# of the kernel and of libraries goes to the code that called them. Inlined code has no frame, and counts as part of its caller.
#
# The report has a row for each of the seven activities. All others are parts of its row for the rest.

BEGIN {
    ACTIVITIES = split("log and sync,network,Paxos,two-phase commit and locks,accounts,journal,waking and waiting", activities, ",")

    # The innermost of these decides.
    rule("own", "log and sync", "src/wal")
    rule("own", "network", "src/net src/transport send() sendmsg() recv() recvmsg() connect() accept4()")
    rule("own", "Paxos", "src/paxos src/shard")
    rule("own", "two-phase commit and locks", "src/two_phase src/coordinator src/bank/participant src/runner/coordinator_thread")
    rule("own", "two-phase commit and locks", "src/shard/recovery src/shard/reads/lock_barrier src/shard/reads/drain")
    rule("own", "two-phase commit and locks", "src/bank/numbered/lock")
    rule("own", "two-phase commit and locks", "src/bank/named/claims src/bank/named/locked_keys src/bank/named/prepared src/bank/named/votes")
    rule("own", "accounts", "src/bank src/shard/applying src/shard/digests src/shard/history src/shard/named src/shard/numbered")
    # This loop executes the transfers within a shard, which need neither a second phase nor a lock.
    rule("own", "accounts", "src/bank/participant/batch_vote/Participant/vote_on_batch src/bank/participant/batch_vote/record_successes")
    rule("own", "journal", "src/journal src/bank/named/events src/bank/named/index_records src/shard/named/journal src/node/event_loop/journal")
    rule("own", "waking and waiting", "epoll_wait() epoll_pwait() poll() ppoll() futex() sched_yield() nanosleep() clock_nanosleep()")
    rule("own", "waking and waiting", "mio/poll mio/waker mio/sys/unix/waker crossbeam_channel parking_lot parking_lot_core")
    rule("own", "waking and waiting", "std/sync/mpmc std/sys/sync std/sys/pal/unix/futex")
    rule("own", "event loop", "src/node")
    rule("own", "gateway", "src/gateway src/protocols")
    rule("own", "HTTP pages", "src/node/http")
    rule("own", "clients", "src/client src/bench")
    rule("own", "parsing set files", "src/set_file")
    rule("own", "running sets", "src/runner")
    rule("own", "output", "src/runner/json src/trace src/cli/output src/terminal/print")
    rule("own", "commands", "src/cli src/operate src/sim")
    rule("own", "start and stop", "src/runner/cluster")

    # These work for several activities, so they decide only if no caller does. The journal, for example, uses the log's files.
    rule("shared", "log and sync", "src/wal/disk src/wal/direct src/wal/bulk fdatasync() fsync() sync_file_range() pwrite()")
    rule("shared", "accounts", "src/ledger src/bank/command src/bank/tables")
    rule("shared", "shared code", "src/base src/calls src/support src/terminal")

    # Without any caller, the first word of a function of the kernel is the last clue.
    rule("shared", "log and sync", "ext4_ jbd2_ xfs_ btrfs_ iomap_ filemap_ blk_ bio_")
    rule("shared", "network", "tcp_ ip_ ipv4_ inet_ sock_ sk_ skb_ net_ netif_")
    rule("shared", "waking and waiting", "finish_ schedule_ ep_ futex_ hrtimer_")

    # These decide for everything that they call. Otherwise, creating the logs would look like the cost of a transfer.
    rule("whole", "start and stop", "src/runner/cluster/open_log src/node/bank_dir/format_log src/wal/recover src/wal/writer/Wal/format")
}

function rule(kind, activity, places,    list, count, i) {
    count = split(places, list, " ")
    for (i = 1; i <= count; i++) {
        rule_kind[list[i]] = kind
        rule_activity[list[i]] = activity
    }
}

# The entry of the table for the function `path`, or nothing.
function place_of(path,    place) {
    if (path in known_places) return known_places[path]
    place = path
    sub(/^shardpaxosbank::/, "src::", place)
    gsub(/::/, "/", place)
    while (!(place in rule_kind) && place !~ /^src\/[^\/]*$/) if (!sub(/\/[^\/]*$/, "", place)) return known_places[path] = ""
    # A folder that the table lacks appears in the rest under its own name.
    if (!(place in rule_kind)) rule("own", place, place)
    return known_places[path] = place
}

# Whether the function `path` works for whoever calls it.
function is_shared(path,    place) {
    place = place_of(path)
    return place != "" && rule_kind[place] == "shared"
}

function activity_of_sample(    i, place, own, shared) {
    for (i = 0; i <= depth; i++) {
        place = i ? place_of(paths[i]) : call "()"
        if (!(place in rule_kind)) continue
        if (rule_kind[place] == "whole") return rule_activity[place]
        if (rule_kind[place] == "own" && own == "") own = rule_activity[place]
        if (rule_kind[place] == "shared" && shared == "") shared = rule_activity[place]
    }
    if (own != "") return own
    if (thread ~ /^S[0-9]+ journal$/) return "journal"
    if (shared != "") return shared
    if (in_kernel == "") return "libraries without a caller"
    place = match(in_kernel, /[a-z0-9]+_/) ? substr(in_kernel, RSTART, RLENGTH) : ""
    return place in rule_kind ? rule_activity[place] : "kernel without a caller"
}

# Sums up one recording of perf.sh: the shares of the activities and of the threads by role, and the hottest functions of all
# servers together and of the coordinator.
#
#   awk -f perf-samples.awk -f perf-activities.awk -f perf-summary.awk
#
# The variable `remedy` says how to get more samples, and `ranking` names the file for the whole rankings, with whole paths. Where
# they are known, `seconds` is the length of the recording, and `rows` the number of transactions in the set file.
#
# An event loop renames its thread when its role changes, and perf gives each sample the name of that moment. So the roles are
# true even across elections.

BEGIN {
    TOP = 15
    COORDINATOR_TOP = 8
    # The servers' ranking goes on until it has shown so many of the bank's own functions.
    OWN = 5
    # With so many samples, a share of 5 % is right to about 1.4 points, 19 times in 20.
    ENOUGH = 1000
    # Starting, heartbeats and timers yield samples too, most of all in an unoptimised build. They dominate with fewer rows than
    # this, or if no thread of a server has this share of a core.
    ENOUGH_ROWS = 1000
    BUSY = 0.05
    # A busy bank spends a tenth of its time or more in the kernel, so this many samples without it show that perf cannot see it.
    ENOUGH_FOR_KERNEL = 200
    ROLES = split("leaders,followers,no role,journal,helpers,coordinator,clients,other", roles, ",")
}

function role_of(thread) {
    if (thread ~ /^S[0-9]+ leader$/) return "leaders"
    if (thread ~ /^S[0-9]+ follower$/) return "followers"
    if (thread ~ /^S[0-9]+$/) return "no role"
    if (thread ~ /^S[0-9]+ journal$/) return "journal"
    if (thread ~ /^(S[0-9]+ .*|cold .*|passwords)$/) return "helpers"
    if (thread == "coordinator") return "coordinator"
    if (thread ~ /^(clients|relay|load)$/) return "clients"
    return "other"
}

function is_server(role) {
    return role != "coordinator" && role != "clients" && role != "other"
}

# The last two parts of the path.
function short_name(path,    parts, count) {
    count = split(path, parts, "::")
    return count < 2 ? parts[1] : parts[count - 1] "::" parts[count]
}

# Where a function comes from: a folder of the bank's sources, a crate, the kernel, or a library.
function origin_of(path, object,    parts) {
    if (object == "kernel") return object
    if (split(path, parts, "::") > 1) return parts[1] == "shardpaxosbank" ? "src/" parts[2] : parts[1]
    if (path ~ /^_?mi_/) return "mimalloc"
    sub(/.*\//, "", object)
    if (sub(/\.so.*/, "", object) || object == "[vdso]") return object
    return "-"
}

function percent(part, whole) {
    return part ? sprintf("%.1f%%", 100 * part / whole) : "-"
}

function precedes(weights, key, other) {
    return weights[key] > weights[other] || (weights[key] == weights[other] && key < other)
}

# Sorts the keys of `weights` into `sorted`, the heaviest first and equal ones by name, and returns their number.
function sort_by_weight(weights, sorted,    key, count, i) {
    count = 0
    for (key in weights) {
        for (i = ++count; i > 1 && precedes(weights, key, sorted[i - 1]); i--) sorted[i] = sorted[i - 1]
        sorted[i] = key
    }
    return count
}

# The largest parts of a row of the activities, as far as they fit on the line.
function parts_of(row,    key, pair, weights, sorted, count, i, part, list) {
    for (key in part_time) {
        split(key, pair, SUBSEP)
        if (pair[1] == row) weights[pair[2]] = part_time[key]
    }
    count = sort_by_weight(weights, sorted)
    for (i = 1; i <= count && weights[sorted[i]] > all_time / 200; i++) {
        part = sprintf("%s %.0f%%", sorted[i], 100 * weights[sorted[i]] / all_time)
        if (length(list part) > 62) break
        list = list (i > 1 ? ", " : "  ") part
    }
    return list
}

function print_activities(    format, i, row) {
    format = "%-26s %6s %8s %12s%s\n"
    printf "\n" format, "activity", "share", "servers", "coordinator", "  of which"
    for (i = 1; i <= ACTIVITIES + 1; i++) {
        row = i <= ACTIVITIES ? activities[i] : "the rest"
        printf format, row, percent(row_time[row], all_time), percent(row_time_in[row, "servers"], all_time),
            percent(row_time_in[row, "coordinator"], all_time), parts_of(row)
    }
    if (!kernel_samples && samples >= ENOUGH_FOR_KERNEL)
        print "The kernel's time is missing; perf records it only as root, or after sysctl kernel.perf_event_paranoid=1."
}

# The busiest threads of a role, or their servers if the role says the rest.
function members_of(role,    thread, weights, sorted, count, i, name, list) {
    for (thread in thread_time) if (role_of(thread) == role) weights[thread] = thread_time[thread]
    count = sort_by_weight(weights, sorted)
    for (i = 1; i <= count; i++) {
        name = sorted[i]
        sub(/ (leader|follower|journal)$/, "", name)
        if (name == "bank") name = "bank (the main thread)"
        if (length(list) > 50) return list ", and " (count - i + 1) " more"
        list = list (i > 1 ? ", " : "") name
    }
    return list
}

function print_roles(    i, role) {
    printf "\n%-12s %6s  %s\n", "role", "share", "threads, the busiest first"
    for (i = 1; i <= ROLES; i++) {
        role = roles[i]
        if (role in role_time) printf "%-12s %6s  %s\n", role, percent(role_time[role], all_time), members_of(role)
    }
    if ("no role" in role_time && !("leaders" in role_time) && !("followers" in role_time))
        print "Leaders and followers cannot be told apart: no server had either role."
}

# The key of a function consists of its path, its object file, and what it had the kernel do.
function key_origin(key,    parts) {
    split(key, parts, SUBSEP)
    return origin_of(parts[1], parts[2])
}

# The name for a table. If it is too long, the function is cut, and not the system call.
function key_name(key,    parts) {
    split(key, parts, SUBSEP)
    return substr(short_name(parts[1]), 1, 48 - length(parts[3])) parts[3]
}

function write_ranking(title, weights, sorted, count, whole,    i, parts) {
    print title ", by the time in the function itself and in the Rust standard library, or in the kernel on its behalf\n" >ranking
    for (i = 1; i <= count; i++) {
        split(sorted[i], parts, SUBSEP)
        printf "%6.2f%%  %-16s  %s\n", 100 * weights[sorted[i]] / whole, key_origin(sorted[i]), parts[1] parts[3] >ranking
    }
    print "" >ranking
}

function print_heading(owner, group, whole) {
    printf "\nOf the %s time, the bank's own functions have %.0f%%, libraries %.0f%% and the kernel %.0f%%. The hottest:\n", owner,
        100 * code_time[group, "own"] / whole, 100 * code_time[group, "libraries"] / whole, 100 * code_time[group, "kernel"] / whole
}

function print_server_ranking(    sorted, count, i, key, own_shown, rest, format) {
    count = sort_by_weight(server_function_time, sorted)
    write_ranking("All servers together", server_function_time, sorted, count, server_time)
    print_heading("servers'", "servers", server_time)
    format = "%4s %6s  %-48s %-14.14s %7s %9s %6s\n"
    printf format, "rank", "share", "function", "from", "leaders", "followers", "rest"
    for (i = 1; i <= count && (i <= TOP || own_shown < OWN); i++) {
        key = sorted[i]
        if (key_origin(key) ~ /^src\//) own_shown++
        else if (i > TOP) continue
        rest = server_function_time[key] - time_in[key, "leaders"] - time_in[key, "followers"]
        printf format, i, percent(server_function_time[key], server_time), key_name(key), key_origin(key),
            percent(time_in[key, "leaders"], server_time), percent(time_in[key, "followers"], server_time), percent(rest, server_time)
    }
}

function print_coordinator_ranking(    whole, sorted, count, i, format) {
    whole = role_time["coordinator"]
    count = sort_by_weight(coordinator_function_time, sorted)
    write_ranking("The coordinator", coordinator_function_time, sorted, count, whole)
    print_heading("coordinator's", "coordinator", whole)
    format = "%4s %6s  %-48s %s\n"
    printf format, "rank", "share", "function", "from"
    for (i = 1; i <= count && i <= COORDINATOR_TOP; i++)
        printf format, i, percent(coordinator_function_time[sorted[i]], whole), key_name(sorted[i]), key_origin(sorted[i])
}

# Says why the ranking cannot be trusted, or nothing.
function shortage(    thread, busiest) {
    for (thread in thread_time) if (is_server(role_of(thread)) && thread_time[thread] > busiest) busiest = thread_time[thread]
    if (rows != "" && rows + 0 < ENOUGH_ROWS) return "The file is so short that they mostly show servers that start and wait."
    if (seconds > 0 && busiest / 1e9 < BUSY * seconds) return "The servers were nearly idle."
    if (server_samples < ENOUGH) return "The servers have " (server_samples + 0) ", and a ranking needs about " ENOUGH "."
    return ""
}

# The frame that pays for time in user space. A name such as `Map::fold` does not say whose loop it is, so the time in Rust's
# standard library goes to its caller, as if it had been inlined. The stack may end before a caller in Rust is found.
function running_frame(    i) {
    for (i = 1; i <= depth; i++) if (paths[i] !~ /^(core|alloc|std|hashbrown)::/) return paths[i] ~ /::/ ? i : 1
    return depth ? 1 : 0
}

# The frame that pays for time in the kernel: the nearest function of the bank, and if possible one that says more than
# `RealFile::sync_data`. Otherwise it is the nearest function in Rust, or 0.
function calling_frame(    i, shared, foreign) {
    for (i = 1; i <= depth; i++) {
        if (paths[i] ~ /^shardpaxosbank::/) {
            if (!is_shared(paths[i])) return i
            if (!shared) shared = i
        }
        if (!foreign && paths[i] ~ /::/) foreign = i
    }
    return shared ? shared : foreign + 0
}

# What the kernel does in the sample, if anything. Interrupts have no better name.
function kernel_work() {
    return call != "" ? call : in_kernel != "" ? "kernel" : ""
}

# The key of the function that pays for the sample.
function charged_function(    work, frame) {
    work = kernel_work()
    frame = work == "" ? running_frame() : calling_frame()
    if (frame) return paths[frame] SUBSEP objects[frame] SUBSEP (work == "" ? "" : " (" work ")")
    if (work == "") return "[unknown]" SUBSEP "[unknown]" SUBSEP ""
    return "[no caller]" SUBSEP "kernel" SUBSEP " (" work ")"
}

# The parts of an activity are its work in the kernel. Those of the rest are the activities that have no row.
function count_activity(group,    activity, i, row, part) {
    part = activity = activity_of_sample()
    row = "the rest"
    for (i = 1; i <= ACTIVITIES; i++) if (activities[i] == activity) row = activity
    if (row == activity) part = kernel_work()
    row_time[row] += time
    row_time_in[row, group] += time
    if (part != "") part_time[row, part] += time
}

function count_sample(    role, group, key) {
    role = role_of(thread)
    group = is_server(role) ? "servers" : role
    key = charged_function()
    samples++
    if (in_kernel != "") kernel_samples++
    all_time += time
    role_time[role] += time
    thread_time[thread] += time
    if (in_kernel != "") code_time[group, "kernel"] += time
    else if (call == "" && key ~ /^shardpaxosbank::/) code_time[group, "own"] += time
    else code_time[group, "libraries"] += time
    count_activity(group)
    if (group == "coordinator") coordinator_function_time[key] += time
    if (group == "servers") {
        server_samples++
        server_time += time
        server_function_time[key] += time
        time_in[key, role] += time
    }
}

END {
    printf "%d samples, %.2f s of CPU time\n", samples, all_time / 1e9
    if (samples) print_activities()
    if (samples) print_roles()
    if (server_samples) print_server_ranking()
    if ("coordinator" in role_time) print_coordinator_ranking()
    if (shortage() != "") printf "\nWarning: too few samples of real work. %s\n%s\n", shortage(), remedy
}

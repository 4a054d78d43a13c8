# Sums up one recording of perf.sh: the shares of the threads by role, and the hottest functions of all servers together.
#
# Reads the output of `perf script -F comm,tid,period,ip,sym,dso`. The variable `remedy` says how to get more samples, and
# `ranking` names the file for the whole ranking, with whole paths. Where they are known, `seconds` is the length of the
# recording, and `rows` the number of transactions in the set file.
#
# An event loop renames its thread when its role changes, and perf gives each sample the name of that moment. So the roles are
# true even across elections.

BEGIN {
    TOP = 15
    # The ranking goes on until it has shown so many of the bank's own functions.
    OWN = 5
    # With so many samples, a share of 5 % is right to about 1.4 points, 19 times in 20.
    ENOUGH = 1000
    # Starting, heartbeats and timers yield samples too, most of all in an unoptimised build. They dominate with fewer rows than
    # this, or if no thread of a server has this share of a core.
    ENOUGH_ROWS = 1000
    BUSY = 0.05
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

# Turns `<a::b::Type<T> as c::Trait>::method` and `a::<impl a::b::Type>::method` into paths that end in `Type::method`. Closures
# and the instances of a generic function get the path of that function, and so count as one with it.
function plain_path(symbol,    path, inner, before, after) {
    path = symbol
    gsub(/->/, "", path)
    while (match(path, /<[^<>]*>/)) {
        before = substr(path, 1, RSTART - 1)
        inner = substr(path, RSTART + 1, RLENGTH - 2)
        after = substr(path, RSTART + RLENGTH)
        if (inner ~ /^impl /) {
            sub(/^impl (.* for )?/, "", inner)
            sub(/.*::/, "", inner)
        } else if (before ~ /^<*$/) {
            # An implementation for any type is better known by its trait.
            if (inner ~ /::.* as /) sub(/ as .*/, "", inner)
            else sub(/.* as /, "", inner)
            sub(/^(&|mut |dyn )+/, "", inner)
        } else {
            inner = ""
            sub(/::$/, "", before)
        }
        path = before inner after
    }
    gsub(/::_?[{]+closure[^:]*/, "", path)
    return path
}

# The last two parts of the path.
function short_name(path,    parts, count) {
    count = split(path, parts, "::")
    return count < 2 ? parts[1] : parts[count - 1] "::" parts[count]
}

# Where a function comes from: a folder of the bank's sources, a crate, the kernel, or a library.
function origin_of(path, object,    parts) {
    if (object ~ /^\[kernel|vmlinux|\.ko(\.[a-z]+)?$/) return "kernel"
    if (split(path, parts, "::") > 1) return parts[1] == "shardpaxosbank" ? "src/" parts[2] : parts[1]
    if (path ~ /^_?mi_/) return "mimalloc"
    sub(/.*\//, "", object)
    if (sub(/\.so.*/, "", object) || object == "[vdso]") return object
    return "-"
}

function percent(part, whole) {
    return part ? sprintf("%.1f%%", 100 * part / whole) : "-"
}

# Sorts the keys of `weights` into `sorted`, the heaviest first, and returns their number.
function sort_by_weight(weights, sorted,    key, count, i) {
    count = 0
    for (key in weights) {
        for (i = ++count; i > 1 && weights[sorted[i - 1]] < weights[key]; i--) sorted[i] = sorted[i - 1]
        sorted[i] = key
    }
    return count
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
        print "Leaders and followers cannot be told apart: no server had either role, or the bank is older than 0.5.0."
}

function print_ranking(    sorted, count, i, key, parts, origin, origins, kernel_time, own_time, own_shown, rest, row) {
    count = sort_by_weight(function_time, sorted)
    print "All servers together, by the time in the function itself and in the Rust standard library that it calls\n" >ranking
    for (i = 1; i <= count; i++) {
        key = sorted[i]
        split(key, parts, SUBSEP)
        origin = origins[i] = origin_of(parts[1], parts[2])
        if (origin == "kernel") kernel_time += function_time[key]
        if (origin ~ /^src\//) own_time += function_time[key]
        printf "%6.2f%%  %-16s  %s\n", 100 * function_time[key] / server_time, origin, parts[1] >ranking
    }
    printf "\nOf the servers' time, the bank's own functions have %.0f%%, libraries %.0f%% and the kernel %.0f%%. The hottest:\n",
        100 * own_time / server_time, 100 * (server_time - own_time - kernel_time) / server_time, 100 * kernel_time / server_time
    row = "%4s %6s  %-44.44s %-14.14s %7s %9s %6s\n"
    printf row, "rank", "share", "function", "from", "leaders", "followers", "rest"
    for (i = 1; i <= count && (i <= TOP || own_shown < OWN); i++) {
        if (origins[i] ~ /^src\//) own_shown++
        else if (i > TOP) continue
        key = sorted[i]
        split(key, parts, SUBSEP)
        rest = function_time[key] - time_in[key, "leaders"] - time_in[key, "followers"]
        printf row, i, percent(function_time[key], server_time), short_name(parts[1]), origins[i],
            percent(time_in[key, "leaders"], server_time), percent(time_in[key, "followers"], server_time), percent(rest, server_time)
    }
}

# Says why the ranking cannot be trusted, or nothing.
function shortage(    thread, busiest) {
    for (thread in thread_time) if (is_server(role_of(thread)) && thread_time[thread] > busiest) busiest = thread_time[thread]
    if (rows != "" && rows + 0 < ENOUGH_ROWS) return "The file is so short that they mostly show servers that start and wait."
    if (seconds > 0 && busiest / 1e9 < BUSY * seconds) return "The servers were nearly idle."
    if (server_samples < ENOUGH) return "The servers have " (server_samples + 0) ", and a ranking needs about " ENOUGH "."
    return ""
}

# Counts the sample that has just been read, if there is one.
function count_sample(    role) {
    if (thread == "") return
    role = role_of(thread)
    samples++
    all_time += time
    role_time[role] += time
    thread_time[thread] += time
    if (is_server(role)) {
        server_samples++
        server_time += time
        function_time[charged] += time
        time_in[charged, role] += time
    }
}

# A sample begins with its thread, whose name may have spaces, the thread's id, and its nanoseconds.
/^[^\t]/ && match($0, / +[0-9]+ +[0-9]+ *$/) {
    name_length = RSTART - 1
    count_sample()
    thread = substr($0, 1, name_length)
    sub(/^ +/, "", thread)
    time = $NF
    charged = "[unknown]" SUBSEP "[unknown]"
    depth = 0
    is_settled = 0
}

# Its frames follow, the innermost first: address, function, and (object file). A name such as `Map::fold` does not say whose loop it
# is, so the time in Rust's standard library goes to its caller, as if it had been inlined.
/^\t/ && !is_settled && match($0, / \([\/[].*\)$/) {
    object = substr($0, RSTART + 2, RLENGTH - 3)
    symbol = substr($0, 1, RSTART - 1)
    sub(/^[ \t]*[0-9a-f]+ /, "", symbol)
    # The compiler's marks for copies of one function.
    sub(/ ?\(?\.llvm\.[0-9]+\)?$/, "", symbol)
    if (match(symbol, /::h[0-9a-f]+$/) && RLENGTH == 19) symbol = substr(symbol, 1, RSTART - 1)
    if (!(symbol in paths)) paths[symbol] = plain_path(symbol)
    path = paths[symbol]

    is_settled = path !~ /^(core|alloc|std|hashbrown)::/
    # The stack may end before a caller in Rust is found.
    if (++depth == 1 || (is_settled && path ~ /::/)) charged = path SUBSEP object
}

END {
    count_sample()
    printf "%d samples, %.2f s of CPU time\n", samples, all_time / 1e9
    if (samples) print_roles()
    if (server_samples) print_ranking()
    if (shortage() != "") printf "\nWarning: too few samples of real work. %s\n%s\n", shortage(), remedy
}

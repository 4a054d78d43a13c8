# Reads the output of `perf script -F comm,tid,period,ip,sym,dso`, with or without call graphs, and calls `count_sample` of
# perf-summary.awk for each sample. These variables describe the sample:
#
#   thread, time      the name of its thread, and its nanoseconds
#   depth             the number of its frames outside the kernel
#   paths, objects    the function and the object file of each of these frames, the innermost first
#   in_kernel         the function of the kernel in which it was taken, or nothing
#   call              the system call that it belongs to, by its name in libc, or "page fault", or nothing

BEGIN {
    # These functions of libc make a system call of the same name.
    WRAPPERS = "^(p?(read|write)v?|f(data)?sync|sync_file_range|send(msg)?|recv(msg)?|connect|accept4?|epoll_[a-z]+|p?poll|sched_yield)$"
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

# The readable form of a name as the compiler has encoded it.
function demangled(symbol,    command) {
    if (symbol !~ /^_[RZ][A-Za-z0-9_.$]*$/) return symbol
    command = "c++filt --no-verbose --no-recurse-limit '" symbol "' 2>/dev/null"
    command | getline symbol
    close(command)
    return symbol
}

# The module that defines a method, as `a::b::`, or nothing. The readable name has only the module of the method's type, but a type
# such as `Shard` has methods for many activities. The encoded name begins with the crate and the modules, each behind its length.
function module_of_method(symbol,    module, size) {
    if (!sub(/^_R(I|N[A-Za-z])*[MX](s[0-9A-Za-z]*_)?(Nt)*Cs[0-9A-Za-z]+_/, "", symbol)) return ""
    while (match(symbol, /^[0-9]+_?/)) {
        size = substr(symbol, 1, RLENGTH) + 0
        module = module substr(symbol, RLENGTH + 1, size) "::"
        symbol = substr(symbol, RLENGTH + 1 + size)
    }
    return module
}

function path_of(symbol,    path, module) {
    # The compiler's marks for copies of one function.
    sub(/ ?\(?\.llvm\.[0-9]+\)?$/, "", symbol)
    if (match(symbol, /::h[0-9a-f]+$/) && RLENGTH == 19) symbol = substr(symbol, 1, RSTART - 1)

    path = plain_path(demangled(symbol))
    module = module_of_method(symbol)
    if (module != "") sub(/^([a-z_][a-z0-9_]*::)*/, module, path)
    return path
}

# Gives `__x64_sys_pwrite64` of the kernel and `__libc_pwrite` of libc the same name.
function call_name(symbol) {
    sub(/^(.*_sys_|_*(GI_+)?(libc_)?)/, "", symbol)
    sub(/(64|to|from)?([.@].*)?$/, "", symbol)
    return symbol
}

# A frame consists of an address, a function, and (an object file).
function read_frame(line,    object, symbol, address) {
    if (!match(line, / \([\/[].*\)$/)) return
    object = substr(line, RSTART + 2, RLENGTH - 3)
    symbol = substr(line, 1, RSTART - 1)
    sub(/^[ \t]+/, "", symbol)
    address = substr(symbol, 1, index(symbol, " ") - 1)
    symbol = substr(symbol, length(address) + 2)
    # This address marks the end of a stack.
    if (address == "ffffffffffffffff") return

    # With kernel.kptr_restrict, only the address shows that a frame is in the kernel.
    if (object ~ /^\[kernel|vmlinux|\.ko(\.[a-z]+)?$/ || (length(address) == 16 && address ~ /^ffff/)) {
        if (depth) return
        if (in_kernel == "") in_kernel = symbol
        # The outermost entry counts, because a system call can cause a page fault.
        if (symbol ~ /^__(x64|arm64|se|do)_sys_/) call = call_name(symbol)
        else if (symbol ~ /^(asm_exc_|do_)page_fault$/) call = "page fault"
        return
    }
    if (!(symbol in known_paths)) known_paths[symbol] = path_of(symbol)
    paths[++depth] = known_paths[symbol]
    objects[depth] = object
    # libc names the call where the kernel does not: on the way in and out, or if its symbols are hidden.
    if (object !~ /\/libc[.-][^\/]*$/) has_left_libc = 1
    else if (call == "" && !has_left_libc && call_name(symbol) ~ WRAPPERS) call = call_name(symbol)
}

function end_sample() {
    if (thread != "") count_sample()
    thread = call = in_kernel = ""
    depth = has_left_libc = 0
}

# A sample begins with its thread, whose name may have spaces, the thread's id, and its nanoseconds. Without call graphs, its only
# frame is on the same line.
/^[^\t]/ && match($0, / +[0-9]+ +[0-9]+( *$| +[0-9a-f]+ )/) {
    name_length = RSTART - 1
    end_sample()
    thread = substr($0, 1, name_length)
    sub(/^ +/, "", thread)
    $0 = substr($0, name_length + 1)
    time = $2
    sub(/^ +[0-9]+ +[0-9]+/, "")
    read_frame($0)
    next
}

/^\t/ { read_frame($0) }

END { end_sample() }

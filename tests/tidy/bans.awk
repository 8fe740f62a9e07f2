# Calls that may stand only in their home. A row: ban(calls, where, home, what to do instead).
# where and home are patterns on the path; a row holds where `where` matches and `home` does not.
# memcmp and == on public bytes are fine: such a line says so in a comment with "not secret".
BEGIN {
    code = "^(common|server|client|tests)/"
    product = "^(common|server|client)/"
    # The generator of the reference frees what open_memstream() has allocated.
    ban("malloc|calloc|realloc|reallocarray|free|strdup|strndup|aligned_alloc|posix_memalign", product,
        "^common/alloc\\.c$|^client/(examples|cli/reference)/", "the heap has one door: common/alloc.h")
    ban("strcpy|strcat|stpcpy|sprintf|vsprintf|gets|strncpy|strncat|alloca", code, "^$",
        "unbounded or unterminated: use kl_buf or snprintf")
    ban("atoi|atol|atoll|atof|scanf|fscanf|sscanf", code, "^$", "no errors, no range: kl_number_parse")
    ban("strtok|asctime|ctime|gmtime|localtime|tmpnam|mktemp|tempnam|readdir_r", code, "^$",
        "not safe between threads: use the _r form or mkstemp")
    ban("rand|srand|rand_r|random|srandom|drand48|lrand48", code, "^$",
        "draw from struct kl_entropy, or test_random with the printed seed")
    ban("system|popen|wordexp", product, "^$", "no shell: fork and exec with a list of arguments")
    ban("time|gettimeofday|ftime", code, "^$", "time comes from struct kl_clock")
    # These wait for a date by default. Debian's nng measures all its timeouts with the wall clock.
    ban("(pthread_[a-z]+|sem|cnd|mtx|mq)_timed[a-z_]+|nng_(clock|cv_until|sleep_aio|aio_set_timeout)", product, "^$",
        "no wait may depend on the wall clock: use a clockwait call with CLOCK_MONOTONIC")
    # These files compare the wall clock with dates, and never measure an interval with it.
    reads_dates = "^(server/runtime/clock|client/cli/(util/times|agent/pid_file)|client/lib/access/(files|renewal))\\.c$"
    ban("clock_gettime|kl_os_monotonic_us|uv_hrtime", product,
        "^server/runtime/clock\\.c$|^client/|^common/(fetch|net|os)/",
        "the server reads clocks through struct kl_clock only")
    # Who makes keys with OpenSSL draws all that belongs to them where it does.
    ban("RAND_bytes|RAND_priv_bytes|getrandom|getentropy|kl_os_random", product,
        "^server/runtime/clock\\.c$|^server/crypto/(x509/(ca|certificate)|pkey/(pkey|use))\\.c$|^client/|^common/(net/service|os/os)\\.[ch]$",
        "the server draws through struct kl_entropy only")
    ban("memcmp", "^server/(auth|crypto)/", "^$",
        "compare secrets with CRYPTO_memcmp; a public comparison says \"not secret\"")
    ban("strcmp|strncmp|strcasecmp", "^server/auth/", "^$",
        "compare secrets with CRYPTO_memcmp; a public comparison says \"not secret\"")
    ban("memset|bzero|explicit_bzero", "^server/(auth|crypto)/", "^$",
        "wipe with kl_wipe; initialise with an initialiser")
    ban("printf|fprintf|vprintf|vfprintf|puts|fputs|putchar|fputc|perror|dprintf|vdprintf|warn|warnx",
        product, "^server/(main|node/(dev/dev|reload|checks/command)|recover/(arguments|extract|recover|recover_archive|restore|restore_archive|restore_source|restore_warnings|withdrawals/(comparison|vaults|withdrawals))|runtime/log|setup/make_cluster)\\.c$|^client/(cli|examples)/",
        "libraries do not talk: return a status")
    ban("syslog|kl_log", product, "^server/(gateway|http|node|peers|raft|rpc|runtime)/|^server/(main|audit/(audit|space|trail|streams|long_term))\\.c$",
        "only the node, gateway, http, peers, raft, rpc and the audit trail log")
    ban("exit|_exit|_Exit|quick_exit|abort|err|errx|raise", product,
        "^server/node/|^server/(raft/host_uv|recover/scratch_dir)\\.c$|^client/(cli|examples)/", "a library never ends the process: return a status")
    ban("pthread_[a-z_]+", "^(common/[^/]*$|server/(core|auth|handlers)/)", "^$",
        "no threads or locks in this layer")
    ban("setjmp|longjmp|sigsetjmp|siglongjmp|signal|vfork", product, "^client/cli/",
        "not in this code base: sigaction, fork and exec, or a status")
    # The drain at the end of a node polls: it has nothing else to do.
    ban("usleep|sleep|nanosleep|kl_os_sleep_us", product, "^(server/node/node\\.c|common/os/os\\.[ch])$|^client/(cli|examples)/",
        "wait for a condition, not for time")
}
function ban(calls, where, home, advice) {
    rows++
    row_calls[rows] = "(^|[^A-Za-z0-9_.>])(" calls ")[ \t]*\\("
    row_where[rows] = where
    row_home[rows] = home
    row_advice[rows] = advice
}
function report(what) { print FILENAME ":" FNR ": " what; found = 1 }
FNR == 1 {
    strip_reset()
    active = 0
    for (i = 1; i <= rows; i++) {
        if (FILENAME ~ row_where[i] && FILENAME !~ row_home[i]) on[++active] = i
    }
    is_c = FILENAME !~ /\.cc$/
}
{
    line = strip($0)
    if (is_c && index(line, "//") > 0) report("// comment: write /* */")
    if (line ~ /^[ \t]*typedef[ \t]+(struct|union|enum)[ \t]/ && line !~ /\(/) report("typedef of a struct: name it struct")
    if (line ~ /^[ \t]*#[ \t]*pragma[ \t]+once/) report("#pragma once: use a guard")
    if (line ~ /^[ \t]*#[ \t]*define.*[^A-Za-z0-9_]return[^A-Za-z0-9_]/) report("a macro hides return")
    if (line ~ /CLOCK_REALTIME|TIME_UTC|system_clock/ && FILENAME ~ product && FILENAME !~ reads_dates) {
        report("the wall clock can jump: measure intervals with a monotonic clock")
    }
    if (index(line, "(") == 0) next
    for (k = 1; k <= active; k++) {
        i = on[k]
        if (match(line, row_calls[i])) {
            if ($0 ~ /\/\*.*not secret.*\*\//) continue
            call = substr(line, RSTART, RLENGTH)
            gsub(/[^A-Za-z0-9_]/, "", call)
            report(call "(): " row_advice[i])
        }
    }
}
END { exit found }

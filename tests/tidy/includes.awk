# Checks the include graph (server/docs/architecture.md, "Layers"). Each row describes one module:
#   folder   allowed quoted includes (* stands for any file name)   rule for system includes
# For system includes, "-RE" forbids what matches, "+RE" allows only what matches, and "" allows all.
# A subfolder without a row belongs to the module above it, so "module/*" covers its headers too.
# A module may always include its own headers. Tests may include anything.
# The folders of client/cli must not include each other in a cycle.
BEGIN {
    pure = "+^(assert|errno|inttypes|limits|stdalign|stdarg|stdbool|stddef|stdint|stdio|stdlib|string|strings|ctype)\\.h$|^protobuf-c/"
    no_io = "-^(pthread|threads|time|signal|netdb|poll|unistd|fcntl|uv|raft|semaphore)\\.h$|^(sys|netinet|arpa|nng|leveldb|raft)/"
    no_net = "-^(netdb|poll|uv|raft)\\.h$|^sys/(socket|epoll)\\.h$|^(netinet|arpa|nng|raft)/"

    no_io_but_inet = no_io
    sub(/\|arpa/, "", no_io_but_inet) # inet_pton() and inet_ntop() only convert text
    row("common", "", no_io_but_inet)
    row("common/archive", "common/* common/fs/* common/os/*", "-^(netdb|uv|raft)\\.h$|^sys/(socket|epoll)\\.h$|^(netinet|arpa|nng|raft)/")
    row("common/fetch", "common/* common/os/*", "-^(uv|raft)\\.h$|^(leveldb|nng|raft)/")
    row("common/fs", "", no_net)
    row("common/http", "common/* common/os/*", "-^(uv|raft)\\.h$|^(leveldb|nng|raft|openssl)/")
    row("common/os", "common/bytes.h", no_net)
    row("common/net", "common/* common/os/*", "-^(uv|raft)\\.h$|^(leveldb|raft)/|^protobuf-c/")
    row("proto", "common/* common/os/datetime.h rpc.pb-c.h", pure)
    row("server/core", "common/* record.pb-c.h command.pb-c.h item.pb-c.h move.pb-c.h move_progress.pb-c.h", pure)
    row("server/topology", "common/* server/core/* *.pb-c.h", "+^(assert|stdarg|stdbool|stddef|stdint|stdio|string)\\.h$")
    row("server/store", "common/* common/os/*", no_net)
    row("server/runtime", "common/* common/fs/*", "-^(netdb|uv|raft)\\.h$|^sys/epoll\\.h$|^(netinet|arpa|nng|raft)/") # journald
    row("server/crypto", "common/* common/os/* common/fs/* server/runtime/clock.h archive.pb-c.h record.pb-c.h", "-^(netdb|poll|uv|raft)\\.h$|^sys/(socket|epoll)\\.h$|^(netinet|nng|raft)/")
    row("server/hsm", "common/* common/os/* common/fs/* server/crypto/* server/runtime/clock.h *.pb-c.h", "-^(netdb|uv|raft)\\.h$|^(netinet|arpa|nng|raft|leveldb)/")
    row("server/auth", "proto/* common/*", no_io)
    row("server/identity", "common/* server/core/* server/crypto/* server/auth/* server/raft/group/group.h " \
        "server/runtime/clock.h *.pb-c.h", no_net)
    row("server/audit", "proto/* common/* common/fs/* common/os/* server/runtime/*", "-^(netdb|uv|raft)\\.h$|^sys/epoll\\.h$|^(netinet|arpa|nng|raft)/") # syslog
    row("server/config", "common/* common/fetch/* server/topology/* server/auth/auth.h server/runtime/log.h", no_net)
    row("server/peers", "common/* common/os/* common/net/* server/runtime/* *.pb-c.h", "-^(raft|uv)\\.h$|^(leveldb|raft)/")
    row("server/raft", "common/* common/os/* server/core/* server/peers/* server/store/* server/runtime/* *.pb-c.h", "")
    row("server/moves", "proto/* common/* server/core/* server/topology/* server/raft/* server/runtime/* *.pb-c.h", no_net)
    row("server/handlers", "proto/* server/moves/* common/* server/topology/* common/fetch/* server/core/* server/crypto/* server/auth/* server/identity/* server/audit/audit.h " \
        "server/hsm/keys.h server/raft/group/group.h server/raft/group/assignment_index.h server/runtime/clock.h " \
        "server/runtime/cluster_clock.h *.pb-c.h", no_io)
    row("server/rpc", "proto/* common/* server/topology/* common/net/* server/handlers/* server/audit/* server/auth/* server/identity/* server/crypto/* " \
        "server/core/* server/peers/* server/raft/* server/runtime/* *.pb-c.h", "-^(raft|uv)\\.h$|^(leveldb|raft)/")
    row("server/http", "common/* common/net/* server/runtime/*", "-^(raft|uv)\\.h$|^(leveldb|nng|raft)/")
    row("server/template", "common/* common/os/* server/auth/roles.h server/identity/metadata.h", no_net)
    row("server/gateway", "proto/* common/* server/topology/* common/os/* server/http/* server/template/template.h common/net/* server/auth/* server/crypto/* server/handlers/* server/identity/* server/rpc/* " \
        "server/peers/* server/runtime/* *.pb-c.h", "-^(raft|uv)\\.h$|^(leveldb|raft)/")
    row("server/metrics", "common/* common/http/* server/http/http.h server/runtime/*", "-^(raft|uv)\\.h$|^(leveldb|nng|raft)/")
    row("server/retention", "proto/* common/* server/audit/audit.h server/topology/* server/core/* server/raft/* server/runtime/* *.pb-c.h", no_net)
    row("server/node", "proto/* common/* server/topology/* common/fetch/* common/os/* common/net/* server/audit/* server/auth/* server/config/* server/core/* " \
        "server/crypto/* server/gateway/* server/handlers/* server/identity/* server/peers/* server/moves/* server/raft/* server/retention/* " \
        "server/hsm/hsm.h server/hsm/keys.h server/http/* server/metrics/* server/rpc/* " \
        "server/runtime/* *.pb-c.h", "-^uv\\.h$|^leveldb/")
    row("server/recover", "common/* server/topology/* common/os/* server/audit/audit.h server/config/* server/core/* server/crypto/* server/node/* " \
        "common/fs/* server/auth/roles.h server/identity/metadata.h server/handlers/backup/origin.h server/handlers/backup/vault_writer.h " \
        "server/recover/withdrawals/withdrawals.h common/archive/* server/moves/copies.h server/raft/group/request_ids.h server/raft/log/offline.h server/store/kv.h *.pb-c.h", no_net)
    row("server/recover/withdrawals", "common/* common/os/* server/recover/* server/auth/* server/core/* server/crypto/* server/identity/* " \
        "server/handlers/backup/original.h server/handlers/backup/revocations.h server/handlers/certificates/crl_item.h " \
        "server/handlers/parts.h server/handlers/vaults/firewall.h *.pb-c.h", no_net)
    row("server/setup", "common/* server/topology/* common/os/* server/config/* server/crypto/* server/node/* " \
        "server/recover/arguments.h server/recover/restore.h server/recover/saved_cluster.h", no_net)
    row("server", "common/* server/auth/operator.h server/crypto/* server/node/* server/recover/* server/setup/* " \
        "server/runtime/process.h", no_net)
    row("client/lib", "proto/* common/* common/os/* common/fs/* common/net/* client/include/kluis.h kluis.h rpc.pb-c.h", "-^(raft|uv)\\.h$|^(leveldb|raft)/")
    row("client/include", "kluis_*.h", "+^std(bool|def|int)\\.h$")
    row("client/cli", "proto/* client/cli/agent/* common/* common/archive/* common/fetch/* common/http/* common/os/* common/fs/* client/include/kluis.h kluis.h rpc.pb-c.h", "-^(raft|uv)\\.h$|^(leveldb|raft|nng|openssl)/")
    # The agent converts certificates from PKCS#12 to PEM with OpenSSL.
    row("client/cli/agent", "common/* common/os/* common/fs/* client/cli/*", "-^(raft|uv)\\.h$|^(leveldb|raft|nng)/")
    row("client/examples", "kluis.h", "-^raft\\.h$|^(leveldb|raft|nng|protobuf-c)/")
}
function row(folder, quoted, sys,    n, i, words, re) {
    n = split(quoted, words, " ")
    for (i = 1; i <= n; i++) {
        re = words[i]
        gsub(/\./, "\\.", re)
        gsub(/\*/, "[^/]*", re)
        allowed[folder] = allowed[folder] (allowed[folder] == "" ? "" : "|") re
    }
    known[folder] = 1
    sysrule[folder] = sys
}
function report(what) { print FILENAME ":" FNR ": " what; found = 1 }
# Returns the module of a file. Every folder directly below server/ or client/ needs a row of its own.
function module_of(file) {
    if (!sub(/\/[^\/]*$/, "", file)) return ""
    while (!(file in known) && file ~ /\/.*\/|^common\//) sub(/\/[^\/]*$/, "", file)
    return file
}
# Returns client/cli or the folder directly below it that holds a file, or "" for any other file.
function cli_folder(file) {
    return match(file, /^client\/cli\/([^\/]+\/)?/) ? substr(file, 1, RLENGTH - 1) : ""
}
# Returns a chain of recorded includes between two folders, such as "a -> b -> c", or "".
function chain(from, to, seen,    i, rest) {
    if (from == to) return to
    if (from in seen) return ""
    seen[from] = 1
    for (i = 1; i <= uses_n[from]; i++) {
        rest = chain(uses[from, i], to, seen)
        if (rest != "") return from " -> " rest
    }
    return ""
}
# Records the first include from one folder to another, or reports it if it closes a cycle.
function check_cycle(from, to,    seen, back) {
    if (from == "" || to == "" || from == to || (from, to) in checked) return
    checked[from, to] = 1
    split("", seen)
    back = chain(to, from, seen)
    if (back != "") report("include cycle: " from " -> " back)
    else uses[from, ++uses_n[from]] = to
}
FNR == 1 {
    folder = module_of(FILENAME)
    home = folder
    if (FILENAME ~ /^tests\//) nextfile_ = 1
    else {
        nextfile_ = 0
        if (!(folder in known)) report("this folder has no row in tests/tidy/includes.awk")
    }
}
nextfile_ || !(folder in known) { next }
/^[ \t]*#[ \t]*include[ \t]*"/ {
    path = $0
    sub(/^[^"]*"/, "", path); sub(/".*/, "", path)
    # The sources directly in client/cli dispatch the commands, so they may use every folder.
    if (FILENAME !~ /^client\/cli\/[^\/]*\.c$/) check_cycle(cli_folder(FILENAME), cli_folder(path))
    dir = module_of(path)
    if (dir == home) next
    name = path
    sub(/.*\//, dir == "" ? "" : dir "/", name)
    re = "^(" allowed[folder] ")$"
    if (allowed[folder] == "" || (name !~ re && path !~ re)) {
        report(home " must not include \"" path "\"")
    }
}
/^[ \t]*#[ \t]*include[ \t]*</ {
    path = $0
    sub(/^[^<]*</, "", path); sub(/>.*/, "", path)
    if (folder == "client/examples" && path == "kluis.h") next
    rule = sysrule[folder]
    re = substr(rule, 2)
    if (rule ~ /^\+/ && path !~ re || rule ~ /^-/ && path ~ re) {
        report(home " must not include <" path ">")
    }
}
END { exit found }

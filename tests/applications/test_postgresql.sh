#!/usr/bin/env bash
# test_postgresql.sh PREFIX: runs client/docs/rotating-passwords.md against Debian's PostgreSQL while clients open connections
# without pause. No connection may fail, also when rotators compete or are killed, or when kluis is down.
# shellcheck disable=SC2317 # manual.sh and `eventually` call the functions
prepare() { install_packages postgresql jq openssl systemd; }
# shellcheck source=tests/applications/manual.sh
source "$(dirname "$0")/manual.sh"
page=client/docs/rotating-passwords.md
workers="1 2 3"
week=604800

start_postgresql() {
    local bin
    bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
    ln -s "$bin/psql" "$bin/pgbench" bin/
    chmod 711 .
    install -d -o postgres pg
    echo superuser >pg/password
    runuser -u postgres -- "$bin/initdb" -D "$HOME/pg/data" --auth scram-sha-256 --pwfile "$HOME/pg/password" --no-sync >/dev/null
    runuser -u postgres -- "$bin/pg_ctl" -D "$HOME/pg/data" -l "$HOME/pg/log" -t 120 start \
        -o "-c unix_socket_directories= -c listen_addresses=127.0.0.1 -c fsync=off -c log_statement=ddl" >/dev/null
    (umask 077 && echo '*:*:*:postgres:superuser' >.pgpass)
    export PGHOST=127.0.0.1 PGUSER=postgres
}

# load N: opens a connection for each transaction, and adds a line to done.N or to `failures` for every five.
load() {
    while [ ! -e stop ]; do
        if pgbench --connect --no-vacuum --transactions 5 --file visit.sql service=shop >/dev/null 2>"error.$1"; then
            echo >>"done.$1"
        else
            echo "client $1: $(cat "error.$1")" >>failures
        fi
    done
}
has_lines() { [ -s failures ] || [ "$(wc -l <"$1")" -ge "$2" ]; }
state() { kluis secret show --vault-name shop --name db --query value | jq -r "$1"; }
other_user() { state 'if .user == "shop_a" then "shop_b" else "shop_a" end'; }

# Waits until the agent has delivered the current password and every client has connected with it.
check_load() { # WHAT
    local password
    password=$(state .password)
    echo "$password" >>passwords
    eventually grep -qx "password=$password" pg_service.conf
    clients_continue
    is "$(state .user)" psql -d shop -Atc 'SELECT who FROM visits ORDER BY id DESC LIMIT 1'
    echo "ok: $1"
}
clients_continue() {
    local n
    for n in $workers; do eventually has_lines "done.$n" $(($(wc -l <"done.$n") + 2)); done
    [ ! -s failures ] || fail "a connection failed: $(head -n 3 failures)"
}

# Makes the password a week old, so that the timer's command replaces it.
age() { state ".rotated -= $week" | kluis secret set --vault-name shop --name db --file - -o none; }

# intercept PROGRAM: puts the script on standard input in place of the program. The script finds the program in $real.
intercept() {
    rm -rf interceptors
    mkdir interceptors
    { printf '#!/bin/bash\nreal=%q\n' "$(command -v "$1")" && cat; } >"interceptors/$1"
    chmod +x "interceptors/$1"
}
# intercepted [WRAPPER...]: runs the timer's command with that script.
intercepted() { PATH=$HOME/interceptors:$PATH as rotator "$@" "${timer[@]}"; }

start_postgresql
start_node
follow $page "Preparing the database and the vault"
follow $page "The rotation script"
follow $page "Delivering the password"

psql service=shop -qc 'CREATE TABLE visits (id serial, who name)'
echo 'INSERT INTO visits (who) VALUES (session_user)' >visit.sql
loaders=()
for n in $workers; do
    : >"done.$n"
    load "$n" &
    loaders+=($!)
done
check_load "the clients connect"
follow $page "Rotating now"
check_load "a rotation by hand"

# The test has no systemd to run the units. It verifies them, and runs the service's command itself.
blocks $page "Rotating on a timer" ini | sed "s|/usr/local/bin|$HOME|" >units
sed '/^\[Timer\]/,$d' units >rotate-db.service
sed -n '/^\[Timer\]/,$p' units >rotate-db.timer
is "" bash -c 'systemd-analyze verify ./rotate-db.service ./rotate-db.timer 2>&1'
read -ra timer < <(sed -n 's/^ExecStart=//p' units)
for round in 1 2 3; do
    is "not due" as rotator "${timer[@]}"
    age
    is "rotated to $(other_user)" as rotator "${timer[@]}"
    check_load "rotation $round by the timer's command"
done

# Three rotators read the same version before any of them writes.
intercept kluis <<'END'
"$real" "$@" || exit
[ "$2" = show ] || exit 0
echo >>readers
timeout 120 sh -c 'until [ "$(wc -l <readers)" = 3 ]; do sleep 0.05; done'
END
age
rotators=()
for n in 1 2 3; do
    { code=0 && intercepted >/dev/null 2>&1 || code=$? && echo $code >>codes; } &
    rotators+=($!)
done
wait "${rotators[@]}"
is $'0\n4\n4' sort codes
check_load "one of three competing rotators wins"

# A rotator is killed just before, and just after, it changes the database.
for step in rotator shop_; do
    intercept psql <<END
[[ \$3 != $step* ]] || kill -9 \$(cat script.pid) \$\$
exec "\$real" "\$@"
END
    age
    user=$(other_user)
    # shellcheck disable=SC2016 # the inner shell expands it
    if intercepted sh -c 'echo $$ >script.pid; exec "$@"' sh 2>/dev/null; then
        fail "the rotator was not killed"
    fi
    next=$(state .next)
    check_load "a rotator is killed before it connects as $step"
    is "rotated to $user" as rotator "${timer[@]}"
    is "$next" state .password
    check_load "the next run finishes its rotation"
done

kill -9 "$node"
wait "$node" || true
clients_continue
start_node
is "rotated to $(other_user)" as rotator ./rotate-db 0
check_load "a rotation after kluis was down"

touch stop
wait "${loaders[@]}"
[ ! -s failures ] || fail "a connection failed: $(head -n 3 failures)"
! grep FATAL pg/log || fail "the server refused a connection"
! grep -Ff passwords pg/log || fail "a password is in the server's log"
echo "ok: $(psql -d shop -Atc 'SELECT count(*) FROM visits') connections across $(($(sort -u passwords | wc -l) - 1)) rotations"

# The previous password still works, and the one before it does not. That also shows that the server checks passwords.
mapfile -t last < <(uniq passwords | tail -n 3)
is 1 env PGPASSWORD="${last[1]}" psql -U "$(other_user)" -d shop -Atc 'SELECT 1'
sed -i "s/^password=.*/password=${last[0]}/" pg_service.conf
rm stop
load 1 &
eventually grep -qs 'password authentication failed' failures
echo "ok: a client with an outdated password is noticed"

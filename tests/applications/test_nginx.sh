#!/usr/bin/env bash
# test_nginx.sh PREFIX: runs client/docs/nginx.md against three nodes and Debian's nginx while clients send requests without
# pause. The certificate is renewed by hand, and automatically after each of two leader kills. No request may fail.
# A day of the cluster lasts three seconds, so a certificate is valid for 90 s and is renewed after 45 s.
# shellcheck disable=SC2317 # manual.sh and `eventually` call the functions
prepare() { install_packages nginx curl jq openssl python3; }
# shellcheck source=tests/applications/manual.sh
source "$(dirname "$0")/manual.sh"
page=client/docs/nginx.md
cluster=$HOME/cluster
declare -A nodes

start() {
    kluisd --config "$cluster/$1.conf" 2>>"$cluster/$1.log" &
    nodes[$1]=$!
}
healthy() { [ "$(kluis cluster status --query health 2>/dev/null)" = "all is well" ]; }

# Every node serves the lists, and the certificates point to n3.
make_cluster() {
    local digest n i
    kluisd --make-ca "$cluster" --cluster example >/dev/null
    kluisd --make-seal "$cluster/seal" >/dev/null
    digest=$(kluisd --make-token "$cluster/token")
    for n in 1 2 3; do
        kluisd --issue "$cluster" --name n$n --cluster example --node-id $n --hosts 127.0.0.1 >/dev/null
        {
            printf '%s\n' '[cluster]' 'name = example' 'geography = europe' 'test_cluster = yes' 'day_ms = 3000' \
                'subscription = 00000000-0000-4000-8000-000000000001' \
                '[this]' "node = n$n" "data_dir = $cluster/data-$n" "ca_file = $cluster/ca.crt" \
                "cert_file = $cluster/n$n.crt" "key_file = $cluster/n$n.key" "seal_file = $cluster/seal" \
                "listen_metrics = 127.0.0.1:74${n}2" 'crl_url = http://127.0.0.1:7432' \
                '[principal operator]' "token_sha256 = $digest" 'rights = *'
            for i in 1 2 3; do
                printf '%s\n' "[node n$i]" "id = $i" 'region = west' "client_address = 127.0.0.1:74${i}0" \
                    "peer_address = 127.0.0.1:74${i}1"
            done
        } >"$cluster/n$n.conf"
        kluisd --init --config "$cluster/n$n.conf" >/dev/null
        start n$n
    done
    export KLUIS_ENDPOINT=127.0.0.1:7410,127.0.0.1:7420,127.0.0.1:7430
    export KLUIS_CA_FILE=$cluster/ca.crt KLUIS_TOKEN_FILE=$cluster/token
    eventually healthy
}

# load N: verifies the certificate and sends one request on each new connection, and never retries. It adds the serial
# number to serials.N after a success, and the error to `failures` otherwise.
load() {
    python3 - "$1" <<'END'
import http.client, os, ssl, sys, time
context = ssl.create_default_context(cafile="root.crt")
with open(f"serials.{sys.argv[1]}", "a", buffering=1) as serials, open("failures", "a", buffering=1) as failures:
    while not os.path.exists("stop"):
        connection = http.client.HTTPSConnection("localhost", 8443, context=context, timeout=60)
        try:
            connection.connect()
            serial = connection.sock.getpeercert()["serialNumber"]
            connection.request("GET", "/")
            response = connection.getresponse()
            assert (response.status, response.read()) == (200, b"hello\n"), response.status
            print(serial, file=serials)
        except Exception as error:
            print(repr(error), file=failures)
        connection.close()
        time.sleep(0.005)
END
}

current_serial() {
    kluis certificate download --vault-name web --name www --file - | openssl x509 -noout -serial | cut -d= -f2
}
clients_are_current() {
    local serial n
    [ ! -s failures ] || fail "a request failed: $(head -n 3 failures)"
    serial=$(current_serial)
    for n in $clients_n; do [ "$(tail -n 1 "serials.$n")" = "$serial" ] || return 1; done
}
is_replaced() { [ "$(current_serial)" != "$1" ]; }
leads() { kluis cluster move-leader --group 0 --to "$1" >/dev/null 2>&1 && kluis cluster move-leader --group 1 --to "$1" >/dev/null 2>&1; }

make_cluster
mkdir site
cd site
follow $page "Issuing the certificate"
follow $page "Serving it"
clients_n="1 2 3 4"
loaders=()
for n in $clients_n; do
    : >"serials.$n"
    load "$n" &
    loaders+=($!)
done
eventually clients_are_current
follow $page "Renewing now"
eventually clients_are_current
follow $page "Revoking the old certificate"

# The agent waits for events on the leader. It must find the next leader, which must renew the certificate.
for leader in n1 n2; do
    eventually leads $leader
    kill -9 "${nodes[$leader]}"
    wait "${nodes[$leader]}" 2>/dev/null || true
    eventually is_replaced "$(current_serial)"
    eventually clients_are_current
    start $leader
    eventually healthy
    echo "ok: the certificate was renewed and reloaded after $leader was killed"
done

# The list of the first leader has expired by now, so this shows that later leaders renew it.
follow $page "Renewing now"
follow $page "Revoking the old certificate"
code=0
openssl verify -crl_check -crl_download -CAfile root.crt old.crt >/dev/null 2>&1 || code=$?
is 2 echo $code
eventually clients_are_current

touch stop
wait "${loaders[@]}"
[ ! -s failures ] || fail "a request failed: $(head -n 3 failures)"
! grep -E '\[(emerg|alert|crit|error)\]' error.log || fail "nginx logged an error"
certificates=$(sort -u serials.* | wc -l)
[ "$certificates" -ge 5 ] || fail "the clients saw only $certificates certificates"
echo "ok: $(cat serials.* | wc -l) requests with $certificates certificates, and none failed"
follow $page "Stopping"
eventually test ! -e nginx.pid

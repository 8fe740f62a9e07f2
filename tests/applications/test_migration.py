#!/usr/bin/env python3
"""Usage: test_migration.py PREFIX [SECRETS]
Tests kluis migrate with a real Vault, its proxy and a standby node, and with a second node of kluis.
It also migrates 10,000 secrets with versions from each source, kills the command once, and compares
every version itself. vault_server.py says where the vault program comes from."""
import concurrent.futures
import http.client
import http.server
import itertools
import json
import os
import subprocess
import sys
import tempfile
import threading
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../integration/client"))
from migration import TAG, Node, results, same, wait_for, write  # noqa: E402
from vault_server import Vault, free_port  # noqa: E402


def parsed(node, vault, name):
    return [value and json.loads(value) for value in node.values(vault, name)]


def version_2(vault, target):
    def put(path, *values):
        for value in values:
            vault.ask("POST", f"secret/data/shop/{path}", {"data": {"v": value}})

    target.kluis("vault", "create", "-n", "two")
    command = vault.source("secret/shop", "two")
    put("db_main", 1, 2, 3, 4)
    vault.ask("POST", "secret/delete/shop/db_main", {"versions": [2]})
    vault.ask("POST", "secret/destroy/shop/db_main", {"versions": [3]})
    vault.ask("POST", "secret/metadata/shop/db_main", {"custom_metadata": {"owner": "ann"}})
    put("eu", "both a secret and a folder")
    put("eu/caf%C3%A9%20%3F%25", ["<é>", 10 ** 30, 0.1, None])
    put("gone", "old", "new")
    vault.ask("DELETE", "secret/data/shop/gone")
    vault.ask("POST", "secret/metadata/shop/brief", {"delete_version_after": "24h",
                                                     "custom_metadata": {f"k{i:02}": "v" for i in range(16)}})
    put("brief", 1)
    vault.ask("POST", "secret/metadata/shop/empty", {"max_versions": 3})
    rows = target.migrate(*command, code=10)
    same({row["name"]: row["result"] for row in rows.values()},
         {"db-main": "created", "eu": "created", "eu--caf----": "created", "gone": "created", "brief": "created",
          "empty": "unreadable"})
    same(rows["secret/shop/db_main"]["detail"], "version 2 is deleted; version 3 is destroyed")
    same(parsed(target, "two", "db-main"), [{"v": 1}, {"v": 4}])
    same([(v["tags"], v["type"]) for v in target.history("two", "db-main")],
         [({"owner": "ann"}, "application/json")] * 2)
    same(parsed(target, "two", "eu--caf----"),
         [vault.ask("GET", "secret/data/shop/eu/caf%C3%A9%20%3F%25")["data"]["data"]])
    assert "/secret/shop/eu/café ?% " in target.ask("two", "GET", "/secrets/eu--caf----")["tags"][TAG]
    same(parsed(target, "two", "gone"), [{"v": "old"}, None])
    assert abs(target.history("two", "brief")[0]["exp"] - time.time() - 86400) < 3600
    assert "k14 exceeds" in rows["secret/shop/brief"]["detail"]

    # Vault keeps ten versions, so it drops all that were copied. Numbers restart after a removal.
    put("db_main", *range(5, 20))
    vault.ask("DELETE", "secret/metadata/shop/eu")
    put("eu", "again")
    vault.ask("POST", "secret/undelete/shop/gone", {"versions": [2]})
    vault.ask("DELETE", "secret/data/shop/brief")
    target.migrate(*command, code=10)
    same([v and v["v"] for v in parsed(target, "two", "db-main")], [None, None, *range(10, 20)])
    same(parsed(target, "two", "eu"), [None, {"v": "again"}])
    same([target.current("two", name) for name in ("eu", "gone")], ['{"v":"again"}', '{"v":"new"}'])
    same(target.values("two", "brief"), [None])
    same({row["versionsWritten"] for row in target.migrate(*command, code=10).values()}, {0})

    put("large", "small", "x" * 30000)
    assert "limit is 25600" in target.migrate(*command, code=7)["secret/shop/large"]["detail"]
    target.ask("two", "GET", "/secrets/large", status=404)
    vault.ask("DELETE", "secret/metadata/shop/large")

    token = vault.token_for("""
        path "secret/metadata/shop/*" { capabilities = ["read", "list"] }
        path "secret/data/shop/*" { capabilities = ["read"] }
        path "secret/data/shop/gone" { capabilities = ["deny"] }""")
    rows = target.migrate(*vault.source("secret/shop", "two", token), code=5)
    same([path for path, row in rows.items() if row["result"] == "failed"], ["secret/shop/gone"])
    token = vault.token_for('path "secret/+/shop/eu*" { capabilities = ["read"] }')
    rows = target.migrate(*vault.source("secret/shop/eu", "two", token), code=10)
    same(results(rows), {"secret/shop/eu": "unchanged", "secret/shop/eu/": "unreadable"})
    assert "comparison is incomplete" in target.said, target.said
    for path, token, code, text in [("secret/shop", "wrong", 5, "denies access"),
                                    ("secret/data/shop", "root", 3, "without data/"),
                                    ("sys/policy", "root", 7, "only KV engines")]:
        target.migrate(*vault.source(path, "two", token), code=code)
        assert text in target.said, target.said


def version_1(vault, target):
    target.kluis("vault", "create", "-n", "one")
    vault.ask("POST", "sys/mounts/old/kv", {"type": "kv", "options": {"version": "1"}})
    vault.ask("POST", "old/kv/a/b", {"data": "x"})
    vault.ask("POST", "old/kv/c", {"p": "1"})
    command = vault.source("old/kv", "one")
    same(results(target.migrate(*command)), {"old/kv/a/b": "created", "old/kv/c": "created"})
    same(target.current("one", "a--b"), '{"data":"x"}')
    vault.ask("POST", "old/kv/c", {"p": "2"})
    same(results(target.migrate(*command)), {"old/kv/a/b": "unchanged", "old/kv/c": "updated"})
    same(parsed(target, "one", "c"), [None, {"p": "2"}])
    target.ask("one", "PUT", "/secrets/c", {"value": "ours", "tags": target.ask("one", "GET", "/secrets/c")["tags"]})
    same(target.migrate(*command, code=4)["old/kv/c"]["result"], "conflict")
    same(target.current("one", "c"), "ours")
    same(results(target.migrate(*vault.source("old/kv/a/b", "one"), "--prefix", "x-")), {"old/kv/a/b": "created"})
    same(target.current("one", "x-b"), '{"data":"x"}')
    vault.ask("POST", "old/kv/a--B", {"p": "3"})
    vault.ask("POST", "old/kv/0", {"p": "3"})
    target.migrate(*vault.source("old/kv", "one"), code=7)
    target.ask("one", "GET", "/secrets/0", status=404)


READER = 'path "secret/*" { capabilities = ["read", "list"] }'


def short_token(vault, target):
    """A rate limit makes the run last more than twice as long as its token."""
    target.kluis("vault", "create", "-n", "short")
    for i in range(60):
        vault.ask("POST", f"secret/data/short/s{i}", {"data": {"v": i}})
    vault.ask("POST", "sys/quotas/rate-limit/slow", {"path": "secret", "rate": 10})
    start = time.monotonic()
    rows = target.migrate(*vault.source("secret/short", "short", vault.token_for(READER, ttl="10s")))
    assert time.monotonic() - start > 20, "the run was too short to need a renewal"
    same(list(results(rows).values()), ["created"] * 60)
    vault.ask("DELETE", "sys/quotas/rate-limit/slow")


def through_the_proxy(vault, target):
    """The proxy adds the token, and refuses requests that a browser could have sent."""
    target.kluis("vault", "create", "-n", "proxied")
    vault.ask("POST", "secret/data/proxied/db", {"data": {"v": 1}})
    path, token_file = os.path.abspath("proxy.sock"), write("proxy.token", vault.token_for(READER))
    settings = {"vault": {"address": vault.url}, "api_proxy": {"use_auto_auth_token": True},
                "auto_auth": {"method": [{"type": "token_file", "config": {"token_file_path": token_file}}]},
                "listener": [{"unix": {"address": path, "tls_disable": True, "require_request_header": True}}]}
    with Vault("proxy", settings) as proxy, target.environment(VAULT_ADDR=f"unix://{path}"):
        wait_for(lambda: proxy.command("kv", "get", "secret/proxied/db", VAULT_ADDR=f"unix://{path}"), "the proxy")
        target.migrate("vault", "--path", "secret/proxied", "--vault-name", "proxied")
    same(target.current("proxied", "db"), '{"v":1}')


def through_a_standby(target):
    """A standby node forwards requests, or redirects them if a load balancer asks for that."""
    class Balancer(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            link = http.client.HTTPConnection("127.0.0.1", standby.port)
            link.request("GET", self.path, headers={**self.headers, "X-Vault-No-Request-Forwarding": "true"})
            answer = link.getresponse()
            statuses.add(answer.status)
            self.send_response(answer.status)
            self.send_header("Location", answer.getheader("Location", ""))
            self.end_headers()

        def log_message(self, *_):
            pass

    def node(name):
        port = free_port()
        os.mkdir(name)
        return Vault("server", {"storage": {"raft": {"path": name, "node_id": name}}, "disable_mlock": True,
                                "listener": [{"tcp": {"address": f"127.0.0.1:{port}", "tls_disable": True,
                                                      "cluster_address": (peers := f"127.0.0.1:{free_port()}")}}],
                                "api_addr": f"http://127.0.0.1:{port}", "cluster_addr": f"https://{peers}"}, port)

    target.kluis("vault", "create", "-n", "standby")
    with node("active") as active, node("standby") as standby:
        keys = active.insist("PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        active.token = standby.token = keys["root_token"]
        active.ask("PUT", "sys/unseal", {"key": keys["keys"][0]})
        active.insist("POST", "sys/mounts/kv", {"type": "kv"})
        active.ask("POST", "kv/app/caf%C3%A9%20%3F", {"v": 1})
        standby.insist("POST", "sys/storage/raft/join", {"leader_api_addr": active.url})
        standby.ask("PUT", "sys/unseal", {"key": keys["keys"][0]})
        standby.insist("GET", "kv/app?list=true")
        statuses = set()
        with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Balancer) as balancer:
            threading.Thread(target=balancer.serve_forever, daemon=True).start()
            for prefix, url in ("forwarded-", standby.url), ("redirected-", f"http://127.0.0.1:{balancer.server_port}"):
                with target.environment(VAULT_ADDR=url, VAULT_TOKEN=active.token):
                    target.migrate("vault", "--path", "kv/app", "--vault-name", "standby", "--prefix", prefix)
                same(target.current("standby", f"{prefix}caf---"), '{"v":1}')
            balancer.shutdown()
        same(statuses, {307})


def each(function, items):
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(function, items))


def many(target, vault, count, put, command, check):
    """Gives secret i between 1 and 3 versions, and migrates all with one interruption."""
    def is_under_way():
        time.sleep(0.5)
        return len(list(itertools.islice(target.items(vault, "/secrets"), count // 20))) == count // 20

    target.kluis("vault", "create", "-n", vault)
    for version in range(3):
        each(lambda i: put(i, version), [i for i in range(count) if version <= i % 3])
        time.sleep(1)  # Azure's dates order only the versions of different seconds.
    start = time.monotonic()
    with subprocess.Popen([target.program, "migrate", *command, "-o", "none"], env=target.env) as first:
        try:
            wait_for(lambda: first.poll() is not None or is_under_way(), "the first secrets", 900)
            assert first.poll() is None, "the migration ended before the interruption"
        finally:
            first.kill()
    rows = target.migrate(*command)
    took = time.monotonic() - start
    same(len(rows), count)
    assert {"created", "unchanged"} <= set(results(rows).values()) <= {"created", "updated", "unchanged"}
    assert "The comparison found no difference.\n" in target.said
    each(check, range(count))
    print(f"{command[0]}: {count} secrets with {sum(i % 3 + 1 for i in range(count))} versions in {took:.0f} s")


def many_from_vault(vault, target, count):
    def put(i, version):
        vault.ask("POST", f"secret/data/many/f{i % 50}/s{i}", {"data": {"v": f"{i}.{version}"}})

    def check(i):
        want = [f'{{"v":"{i}.{version}"}}' for version in range(i % 3 + 1)]
        name = f"f{i % 50}--s{i}"
        same((target.values("from-vault", name), target.current("from-vault", name)), (want, want[-1]))

    many(target, "from-vault", count, put, vault.source("secret/many", "from-vault"), check)


def many_from_a_node(source, target, count):
    def wanted(i, version):
        return {"value": f"{i}.{version}", "tags": {"n": str(version)}, "type": f"t/{i}", "nbf": None,
                "exp": 4000000000 + i}

    def put(i, version):
        v = wanted(i, version)
        source.ask("many", "PUT", f"/secrets/s{i}",
                   {"value": v["value"], "tags": v["tags"], "contentType": v["type"], "attributes": {"exp": v["exp"]}})

    def check(i):
        want = [wanted(i, version) for version in range(i % 3 + 1)]
        same((target.history("from-azure", f"s{i}"), target.current("from-azure", f"s{i}")), (want, want[-1]["value"]))

    source.kluis("vault", "create", "-n", "many")
    many(target, "from-azure", count, put,
         ("azure", "--from", source.url("many"), "--from-ca-file", source.ca, "--from-token-file", source.token_file,
          "--vault-name", "from-azure"), check)


def main():
    prefix = os.path.abspath(sys.argv[1])
    count = int(sys.argv[2]) if len(sys.argv) > 2 else 10000
    programs = f"{prefix}/sbin/kluisd", f"{prefix}/bin/kluis"
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        with Node(*programs, "target") as target:
            with Vault() as vault:
                target.ready()
                vault.ready()
                version_2(vault, target)
                version_1(vault, target)
                short_token(vault, target)
                through_the_proxy(vault, target)
                many_from_vault(vault, target, count)
            through_a_standby(target)
            with Node(*programs, "source") as source:
                many_from_a_node(source.ready(), target, count)


main()

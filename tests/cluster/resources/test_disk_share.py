"""test_disk_share.py KLUISD KLUIS: tests that the largest vault stops growing before a disk is full."""
import json
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from access.test_containment import CA, LEAF, OFF, SmallDisks, enter_mount_namespace  # noqa: E402
from access.test_firewall import VAULTS  # noqa: E402
from three_nodes import base64url, run, until  # noqa: E402

MIB = 1 << 20
MARGIN = 32 * MIB  # The free space that a node does not count.
VALUES, VALUE_LEN = 250, 24000


class Shards(SmallDisks):
    cluster_settings = "[region west]\nshards = 2\n"

    def configuration(self, n, token_sha256):
        text = super().configuration(n, token_sha256)
        set_free_space(n, 400 * MIB)
        return text.replace("[this]\n", f"[this]\nbackup_dir = {os.getcwd()}/data-{n}/backups\n")

    def size(self):
        return self.kluis("vault show --name bulky")["properties"].get("sizeBytes", 0)

    def can_grow(self, vault, n=1):
        return self.vault(vault, n).send("PUT", "/secrets/probe", {"value": "x"})[0] == 200

    def is_refused(self, n=1):
        return "among the largest" in str(self.vault("bulky", n).send("PUT", "/secrets/probe", {"value": "x"}))

    def add_vault(self, name, group):
        self.kluis(f"vault create --name {name}")
        self.attempt(f"vault move --name {name} --group {group}")  # The vault may be there already.


def set_free_space(n, size):
    """Leaves that much besides the fifth of the disk that is kept for the audit logs."""
    run("mount", "-o", f"remount,size={(shutil.disk_usage(f'data-{n}').used + size) * 5 // 4}", f"data-{n}")


def a_single_vault_has_no_limit(c):
    c.add_vault("bulky", 1)
    c.lead(1)
    bulky = c.vault("bulky", 1)
    for _ in range(VALUES):
        bulky.ask("PUT", "/secrets/loop", {"value": base64url(os.urandom(VALUE_LEN * 3 // 4))})
    until("the size", lambda: 1 < c.size() / (VALUES * VALUE_LEN) < 1.2, c.size)
    assert c.management(2).ask("GET", f"{VAULTS}/bulky/placement")["sizeBytes"] > VALUES * VALUE_LEN
    assert "The largest vault is bulky, with about " in c.attempt("cluster status").stdout
    set_free_space(3, MARGIN)
    time.sleep(1)  # A limit would have reached the leader by now.
    c.kluis("certificate create --vault-name bulky --name ca --policy", json.dumps(CA))
    c.kluis("certificate issuer create --vault-name bulky --issuer-name internal --ca ca "
            "--provider-name Kluis --dns-names *.example.com --max-lifetime P90D")
    c.kluis("certificate create --vault-name bulky --name www --policy", json.dumps(LEAF))
    c.kluis("key create --vault-name bulky --name key --kty EC")
    set_free_space(3, 400 * MIB)


def a_followers_disk_warns_and_then_refuses(c):
    c.add_vault("shop", 17)
    assert c.can_grow("shop")
    until("one vault in each group",
          lambda: [group["largestVault"] for group in c.kluis("cluster status")["groups"]] == [None, "bulky", "shop"])
    until("the warning", lambda: set_free_space(3, MARGIN + 20 * MIB) or "bulky" in c.problem("vault_near_limit"))
    retry = dict(method="Secrets/Set", request={"vault": "bulky", "name": "once", "value": b"x"},
                 request_id=os.urandom(16), expires_ms=int(time.time() + 55) * 1000, forward=True)
    assert "code" not in c.call_node(1, **retry)
    set_free_space(3, MARGIN - 4 * MIB)
    until("the refusal", c.is_refused)
    assert "code" not in c.call_node(1, **retry), "a retry must get its stored result"
    assert c.call_node(1, **dict(retry, request_id=os.urandom(16)))["reason"] == "VAULT_TOO_LARGE"
    assert json.loads(c.problem("vault_growth_refused"))["allowsRestart"] and not c.problem("caller_limited")
    assert c.can_grow("shop")


def only_growth_is_refused(c):
    bulky = c.vault("bulky", 2)
    backup = bulky.ask("POST", "/secrets/once/backup")
    c.kluis("secret delete --vault-name bulky --name once")
    c.kluis("secret purge --vault-name bulky --name once")
    tags = {"tags": {"note": "x" * 200}}
    policy = {"key_props": {"kty": "EC"}, "x509_props": {"subject": "CN=new"}}
    for request in (("POST", "/keys/new/create", {"kty": "EC"}),
                    ("POST", "/keys/key/rotate"),
                    ("POST", "/certificates/www/create", {}),
                    ("POST", "/certificates/new/create", {"policy": dict(policy, issuer={"name": "Unknown"})}),
                    ("PUT", "/certificates/issuers/new", {"provider": "Test"}),
                    ("POST", "/secrets/restore", backup),
                    ("PATCH", "/secrets/loop/", tags)):
        status, answer = bulky.send(*request)
        assert status == 507 and "among the largest" in answer["error"]["message"], (request[:2], answer)
    assert c.management(2).send("PUT", f"{VAULTS}/bulky/secrets/new", {"properties": {"value": "x"}})[0] == 507
    bulky.ask("PATCH", "/secrets/loop/", {**OFF, **tags})
    bulky.ask("DELETE", "/keys/key")
    bulky.ask("POST", "/deletedkeys/key/recover")
    bulky.ask("PATCH", "/keys/key/", {"key_ops": ["verify"], "attributes": {"exp": 4000000000}})
    bulky.ask("PATCH", "/certificates/issuers/internal", OFF)
    c.kluis("certificate revoke --vault-name bulky --ca ca --name www")
    c.kluis("vault network-rule add --name bulky --ip-address 127.0.0.1")
    app = c.kluis("principal create --name app")["id"]
    c.kluis(f"vault set-policy --name bulky --object-id {app} --secret-permissions get")
    c.kluis("vault backup --name bulky --file bulky.vault")


def a_restarted_leader_refuses_too(c):
    before = c.size()
    c.kill(3)
    until("a lost node's limit to end", lambda: c.can_grow("bulky"))
    set_free_space(3, 400 * MIB)
    c.start(3)
    c.lead(3)
    assert 0.8 < until("the measurement", c.size) / before < 1.1
    set_free_space(3, MARGIN - 4 * MIB)
    until("the refusal", c.is_refused)
    os.makedirs("data-3/backups", exist_ok=True)
    c.kluis("vault schedule-backup --name bulky --every 1d")
    until("the backup to fail", lambda: "that other vaults need" in str(c.kluis("vault show --name bulky")))


def the_refusal_ends(c):
    set_free_space(3, 400 * MIB)
    until("more space to end the refusal", lambda: c.can_grow("bulky"))
    set_free_space(3, MARGIN - 4 * MIB)
    until("the refusal", c.is_refused)
    c.kluis("secret delete --vault-name bulky --name loop")
    assert c.is_refused()
    c.kluis("secret purge --vault-name bulky --name loop")
    until("a purge to end the refusal", lambda: c.can_grow("bulky"))
    assert c.size() < MIB


def a_restore_waits_at_the_limit(c):
    """This runs before the large purge, whose shredding frees space at an unknown time."""
    set_free_space(3, MARGIN - 4 * MIB)
    until("the refusal", c.is_refused)
    command = [c.kluis_path, *"vault restore --name copy --file bulky.vault --timeout 2 -o none".split()]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, env=c.env) as restore:
        assert any("among the largest" in line for line in restore.stderr)
        set_free_space(3, 400 * MIB)
        assert restore.wait() == 0


def a_deleted_vault_still_counts(c):
    c.kluis("vault delete --name copy")
    until("the warning", lambda: set_free_space(3, MARGIN + 20 * MIB)
          or re.search("deleted vaults hold [1-9]", c.problem("vault_near_limit")))


def main():
    enter_mount_namespace()
    with Shards(*sys.argv[1:3]) as c:
        c.create()
        a_single_vault_has_no_limit(c)
        a_followers_disk_warns_and_then_refuses(c)
        only_growth_is_refused(c)
        a_restarted_leader_refuses_too(c)
        a_restore_waits_at_the_limit(c)
        the_refusal_ends(c)
        a_deleted_vault_still_counts(c)


if __name__ == "__main__":
    main()

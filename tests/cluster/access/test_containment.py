"""test_containment.py KLUISD KLUIS: tests that access can be taken away, and a deletion undone, on three full disks.

The test mounts small file systems, so it skips itself if it cannot have a mount namespace.
"""
import ctypes
import json
import os
import shutil
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from access.test_firewall import VAULTS, acls, records  # noqa: E402
from three_nodes import NODES, STEADY_LEADER, Cluster, base64url, run, until  # noqa: E402

CLONE_NEWNS = 0x20000
OFF = {"attributes": {"enabled": False}}
TAGS = {"owner": "shop", "stage": "live"}
CA = {"issuerParameters": {"name": "Self"}, "keyProperties": {"keyType": "EC", "exportable": False},
      "x509CertificateProperties": {"subject": "CN=CA", "validityInMonths": 120,
                                    "basicConstraints": {"ca": True}}}
LEAF = {"issuerParameters": {"name": "internal"}, "keyProperties": {"keyType": "EC"},
        "x509CertificateProperties": {"subject": "CN=www.example.com"}}


class SmallDisks(Cluster):
    cluster_settings = STEADY_LEADER

    def configuration(self, n, token_sha256):
        os.mkdir(f"data-{n}")
        run("mount", "-t", "tmpfs", "-o", "size=150m,mode=700", "tmpfs", f"data-{n}")
        return super().configuration(n, token_sha256)

    def __exit__(self, *failure):
        for n in NODES:
            run("umount", "--lazy", f"data-{n}")
        super().__exit__(*failure)


def prepare_shop(cluster, app):
    cluster.kluis("vault create --name shop --tags owner=shop")
    cluster.kluis(f"vault set-policy --name shop --object-id {app} --secret-permissions get")
    shop = cluster.vault("shop", 2)
    for name in "rpc", "rest":
        shop.ask("PUT", f"/secrets/{name}", {"value": "x", "tags": TAGS, "contentType": "text"})
        shop.ask("POST", f"/keys/{name}/create", {"kty": "EC", "tags": TAGS})
    shop.ask("PUT", "/certificates/issuers/other", {"provider": "Test"})
    cluster.kluis("certificate create --vault-name shop --name ca --policy", json.dumps(CA))
    cluster.kluis("certificate issuer create --vault-name shop --issuer-name internal --ca ca "
                  "--provider-name Kluis --dns-names *.example.com --max-lifetime P90D")
    cluster.kluis("certificate create --vault-name shop --name www --policy", json.dumps(LEAF))


def repeat_until_refused(https, limit, *request):
    assert any(https.send(*request)[0] == 507 for _ in range(limit)), request[:2]


def writer_gets_only_its_share(cluster, service):
    writer = cluster.vault("large", 1)
    writer.headers["Authorization"] = f"Bearer {cluster.access_token(service, 1)}"
    writer.ask("PUT", "/secrets/leaked", {"value": "x"})
    set_free_space(512 << 10)  # The disks must fill before the vault reaches its share of them.
    value = {"value": base64url(os.urandom(18000))}
    repeat_until_refused(writer, 10000, "PUT", "/secrets/s", value)
    until("the reserve to be released", lambda: writer.send("PATCH", "/secrets/s/", OFF)[0] == 200)
    assert writer.send("PATCH", "/secrets/leaked/", {**OFF, "tags": TAGS})[0] == 507
    repeat_until_refused(writer, 200, "PATCH", "/secrets/s/", OFF)
    repeat_until_refused(writer, 200, "DELETE", "/secrets/missing")
    writer.ask("PATCH", "/secrets/leaked/", OFF)
    until("status to name the writer", lambda: "writer (" in cluster.problem("caller_limited"))
    return writer


def set_free_space(size):
    for n in NODES:
        run("mount", "-o", f"remount,size={shutil.disk_usage(f'data-{n}').used + size}",
            f"data-{n}")


def reader_leaves_the_reserve(cluster):
    """Checks that reads get their own audit records only while the disk has space for them."""
    shop = cluster.vault("shop", 1)

    def recorded(reads):
        before = sum(r.get("status") == "OK" for r in records())
        for _ in range(reads):
            shop.ask("GET", "/secrets/rest")
        return sum(r.get("status") == "OK" for r in records()) - before

    set_free_space(20 << 20)
    assert any(recorded(300) < 150 for _ in range(10))
    set_free_space(30 << 20)
    until("every read to be recorded", lambda: recorded(10) >= 10)


def objects_can_be_restricted(cluster):
    shop = cluster.vault("shop", 2)
    shop.ask("PATCH", "/keys/rest/", {"key_ops": ["verify"], "attributes": {"exp": 4000000000}})
    for wider in {"key_ops": ["sign"]}, {"attributes": {"exp": 4000000001}}:
        assert shop.send("PATCH", "/keys/rest/", wider)[0] == 507, wider
    # Some SDKs send back all the properties that they have read.
    shop.ask("PATCH", "/keys/rest/", {**OFF, "tags": TAGS, "key_ops": ["verify"]})
    shop.ask("PATCH", "/secrets/rest/", {**OFF, "tags": TAGS, "contentType": "text"})
    policy = shop.ask("GET", "/certificates/www")["policy"]
    shop.ask("PATCH", "/certificates/www/", {**OFF, "tags": {}, "policy": policy})
    shop.ask("PATCH", "/certificates/issuers/other", OFF)
    assert shop.send("PUT", "/certificates/issuers/new", {"provider": "Test"})[0] == 507
    cluster.kluis("certificate revoke --vault-name shop --ca ca --name www")
    for kind, name in ("secret", "rpc"), ("key", "rpc"), ("certificate", "ca"):
        cluster.kluis(f"{kind} set-attributes --vault-name shop --name {name} --enabled false")
    assert shop.send("PATCH", "/secrets/rest/", {"attributes": {"enabled": True}})[0] == 507
    for name in "rpc", "rest":
        assert shop.send("GET", f"/secrets/{name}")[0] == 403


def deletions_can_be_undone(cluster):
    """Scheduled purges continue on full disks, so a refused recovery could lose the object."""
    cluster.kluis("secret delete --vault-name kept --name db")
    cluster.kluis("vault delete --name kept")
    cluster.kluis("vault recover --name kept")
    kept = cluster.vault("kept", 2)
    kept.ask("POST", "/deletedsecrets/db/recover")
    old = cluster.kluis("secret list-versions --vault-name kept --name db")[0]["id"].rsplit("/", 1)[1]
    cluster.kluis(f"secret version delete --vault-name kept --name db --version {old}")
    cluster.kluis(f"secret version recover --vault-name kept --name db --version {old}")
    assert kept.ask("GET", f"/secrets/db/{old}")["value"] == "x"
    assert kept.send("PUT", "/secrets/db", {"value": "y"})[0] == 507


def vaults_can_be_closed(cluster):
    arm = cluster.management(3)

    def put(**properties):
        """Sends the whole vault back with some properties changed, as az does."""
        vault = arm.ask("GET", f"{VAULTS}/shop")
        vault["properties"].update(properties)
        return arm.send("PUT", f"{VAULTS}/shop", vault)[0]

    assert put(accessPolicies=[]) == 200
    assert arm.ask("GET", f"{VAULTS}/shop")["properties"]["accessPolicies"] == []
    assert put(networkAcls=acls("Deny", "127.0.0.0/24", "127.0.8.0/24")) == 200
    assert put(networkAcls=acls("Deny", "127.0.0.1", "127.0.8.0/24")) == 200
    assert put(networkAcls=acls("Deny", "127.0.0.0/24")) == 507
    assert put(networkAcls=acls("Allow")) == 507
    assert arm.send("PATCH", f"{VAULTS}/shop", {"tags": TAGS})[0] == 507
    cluster.kluis("vault network-rule remove --name shop --ip-address 127.0.0.1")
    assert "127.0.0.1 is refused" in cluster.attempt("secret list --vault-name shop").stderr
    cluster.kluis("vault update --name shop --public-network-access Disabled")


def enter_mount_namespace():
    if ctypes.CDLL(None).unshare(CLONE_NEWNS) != 0:
        print("SKIPPED LOUDLY: no permission to mount a small file system")
        sys.exit(77)
    run("mount", "--make-rprivate", "/")


def main():
    enter_mount_namespace()
    with SmallDisks(*sys.argv[1:3]) as cluster:
        cluster.create()
        cluster.lead(1)
        service = cluster.kluis("principal create --name writer")
        cluster.kluis("vault create --name large --enable-purge-protection")
        cluster.kluis(f"vault set-policy --name large --object-id {service['id']} "
                      "--secret-permissions set delete")
        prepare_shop(cluster, service["id"])
        cluster.kluis("vault create --name kept")
        cluster.kluis("vault update --name kept --enable-version-deletion")
        for _ in range(2):
            cluster.kluis("secret set --vault-name kept --name db --value x")
        writer = writer_gets_only_its_share(cluster, service)
        reader_leaves_the_reserve(cluster)
        objects_can_be_restricted(cluster)
        deletions_can_be_undone(cluster)
        vaults_can_be_closed(cluster)
        cluster.kluis(f"vault delete-policy --name large --object-id {service['id']}")
        assert writer.send("PATCH", "/secrets/s/", OFF)[0] == 403
        cluster.kluis(f"principal update --id {service['id']} --enabled false")
        assert writer.send("PATCH", "/secrets/s/", OFF)[0] == 401
        cluster.kluis("operator rotate-key --revoke")


if __name__ == "__main__":
    main()

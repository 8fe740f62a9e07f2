"""test_limits.py KLUISD KLUIS [--largest]: tests that the documented limits hold through every front end.

Everything is filled to its maximum, then listed, read, backed up and restored over RPC (the command line) and over
HTTPS, at the leader and through a node that does not lead. Two limits are reached only with --largest, because they
take minutes and need an optimised build to meet the deadline of a call: a backup of 64 MiB, and 100,000 versions.
"""
import base64
import itertools
import json
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import SUBSCRIPTION, Cluster, run  # noqa: E402

LEADER, FOLLOWER = 1, 2
BOTH = (LEADER, FOLLOWER)
SCOPE = f"/subscriptions/{SUBSCRIPTION}"
VAULTS = f"{SCOPE}/providers/Microsoft.KeyVault/vaults"
PAGE_MAX = 100
BLOB_MAX = 64 << 20
VERSIONS_MAX = 100000
FULL, SHORT, COPY = "full".ljust(24, "x"), "short", "copy"
VALUE = "v" * 25600
CONTENT_TYPE = "c" * 255
PERMISSIONS = {
    "keys": "get list update create import delete recover backup restore decrypt encrypt unwrapKey wrapKey verify "
            "sign purge release rotate getrotationpolicy setrotationpolicy".split(),
    "secrets": "get list set delete recover backup restore purge".split(),
    "certificates": "get list update create import delete recover backup restore managecontacts manageissuers "
                    "getissuers listissuers setissuers deleteissuers purge".split(),
}


def text(number, characters):
    """Returns a text that depends on the number and takes four bytes for each character."""
    return chr(0x1F600 + number) * characters


def long_tags(n, value_characters):
    return {text(i, 512): text(i, value_characters) for i in range(n)}


def short_tags(n):
    """Short tags take the most memory for their size on the wire."""
    return {str(i): "" for i in range(n)}


def tag_words(tags):
    return ["--tags", *(f"{key}={value}" for key, value in tags.items())]


VAULT_TAGS = {FULL: long_tags(50, 256), SHORT: short_tags(50)}
OBJECT_TAGS = {FULL: long_tags(15, 512), SHORT: short_tags(15)}


def name_of(kind, number):
    return f"{kind}-{number:03}-".ljust(127, "n")


def vault_path(name):
    return f"{SCOPE}/resourceGroups/{'g' * 90}/providers/Microsoft.KeyVault/vaults/{name}"


def same(got, wanted, what):
    """Compares without printing megabytes."""
    assert got == wanted, f"{what}: got {ascii(got)[:300]}, wanted {ascii(wanted)[:300]}"


def in_parallel(connect, work, items, threads=8):
    """Calls work(connection, item) for each item, with one connection for each thread."""
    def some(first):
        connection = connect()
        for item in items[first::threads]:
            work(connection, item)

    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(some, range(threads)))


# ---- vaults and access policies ----

def vault_body(tags, **properties):
    return {"location": "west", "tags": tags, "properties": {"sku": {"family": "A", "name": "standard"}, **properties}}


def new_policies():
    return [{"objectId": str(uuid.uuid4()), "permissions": PERMISSIONS} for _ in range(1024)]


def by_principal(policies):
    return {policy["objectId"]: policy["permissions"] for policy in policies}


def check_policies(cluster, vault, policies):
    for node in BOTH:
        got = cluster.management(node).ask("GET", vault_path(vault))
        same(by_principal(got["properties"]["accessPolicies"]), by_principal(policies), "policies over HTTPS")
    same(by_principal(cluster.kluis("vault list-policies --name", vault)), by_principal(policies), "policies over RPC")


def fill_vaults(cluster):
    """More than a page of vaults has all its tags: long ones, and short ones."""
    cluster.management(FOLLOWER).ask("PUT", f"{SCOPE}/resourceGroups/{'g' * 90}", {"location": "west"})
    wanted = {f"{kind[0]}{i:03}".ljust(24, "v"): tags for kind, tags in VAULT_TAGS.items() for i in range(PAGE_MAX)}
    in_parallel(lambda: cluster.management(FOLLOWER),
                lambda arm, name: arm.ask("PUT", vault_path(name), vault_body(wanted[name])), list(wanted))
    for name, tags in VAULT_TAGS.items():
        cluster.kluis("vault create --no-self-perms --name", name, "--resource-group", "g" * 90, *tag_words(tags))
    wanted.update(VAULT_TAGS)

    def check(vaults, what):
        same({vault["name"]: vault["tags"] for vault in vaults}, wanted, what)

    check(cluster.kluis("vault list"), "vaults over RPC")
    for node in BOTH:
        check(cluster.management(node).list(f"{VAULTS}?$top={PAGE_MAX}"), "vaults over HTTPS")
    check(cluster.management(FOLLOWER).list(f"{SCOPE}/resources"), "resources")


def fill_policies(cluster):
    """One request sets 1,024 policies with every permission, beside all tags; the next replaces them all."""
    for node in BOTH:
        policies = new_policies()
        cluster.management(node).ask("PUT", vault_path(FULL), vault_body(VAULT_TAGS[FULL], accessPolicies=policies))
        check_policies(cluster, FULL, policies)
    arm = cluster.management(FOLLOWER)
    for operation in ("remove", "add", "replace"):
        arm.ask("PUT", f"{vault_path(FULL)}/accessPolicies/{operation}", {"properties": {"accessPolicies": policies}})
    status, _ = arm.send("PUT", f"{vault_path(FULL)}/accessPolicies/add",
                         {"properties": {"accessPolicies": new_policies()[:1]}})
    same(status, 400, "one policy too many")
    check_policies(cluster, FULL, policies)
    return policies


def list_vaults_with_policies(cluster):
    """A list of vaults that are full of policies is complete, and no page holds them all."""
    group = f"{SCOPE}/resourceGroups/policies"
    path = f"{group}/providers/Microsoft.KeyVault/vaults"
    arm = cluster.management(FOLLOWER)
    arm.ask("PUT", group, {"location": "west"})
    policies = [dict(policy, permissions={"secrets": ["get"]}) for policy in new_policies()]
    for i in range(6):
        arm.ask("PUT", f"{path}/with-policies-{i}", vault_body({}, accessPolicies=policies))
    pages = list(arm.pages(path))
    same([len(vault["properties"]["accessPolicies"]) for page in pages for vault in page], [1024] * 6, "policies")
    assert len(pages) > 1, "the size of a page does not depend on its policies"


# ---- secrets, keys and certificates ----

def certificate_policy():
    names = [f"{i:03}".ljust(60, "h") + ".example" for i in range(100)]
    return {"issuer": {"name": "Self"}, "key_props": {"kty": "EC", "crv": "P-256"},
            "x509_props": {"subject": "CN=example", "validity_months": 1200, "ekus": [f"1.2.{i}" for i in range(100)],
                           "sans": {"dns_names": names, "emails": [f"a@{name}" for name in names],
                                    "upns": [f"b@{name}" for name in names]}}}


def add_version(https, kind, name, tags):
    if kind == "secret":
        https.ask("PUT", f"/secrets/{name}", {"value": VALUE, "contentType": CONTENT_TYPE, "tags": tags})
    elif kind == "key":
        https.ask("POST", f"/keys/{name}/create", {"kty": "EC", "tags": tags})
    else:
        https.ask("POST", f"/certificates/{name}/create", {"policy": certificate_policy(), "tags": tags})


COUNTS = {"secret": PAGE_MAX + 1, "key": 26, "certificate": 26}


def fill_objects(cluster):
    """Each kind has more than a page of objects, and its first object has more than a page of versions."""
    for (vault, tags), (kind, count) in itertools.product(OBJECT_TAGS.items(), COUNTS.items()):
        in_parallel(lambda: cluster.vault(vault, FOLLOWER),
                    lambda https, i: add_version(https, kind, name_of(kind, i), tags), range(count), 4)
        https = cluster.vault(vault, LEADER)
        for _ in range(25):
            add_version(https, kind, name_of(kind, 0), tags)
        cluster.kluis(f"{kind} set-attributes --vault-name {vault} --name", name_of(kind, 1), *tag_words(tags))
    cluster.kluis(f"secret set --vault-name {FULL} --name", name_of("secret", 1), "--value", VALUE,
                  "--content-type", CONTENT_TYPE, *tag_words(OBJECT_TAGS[FULL]))


def check_object(cluster, vault, kind, tags):
    """Reads the first object of a kind and lists its versions."""
    name = name_of(kind, 0)
    versions = [cluster.kluis(f"{kind} list-versions --vault-name {vault} --name {name}")]
    reads = [cluster.kluis(f"{kind} show --vault-name {vault} --name {name}")]
    for node in BOTH:
        versions.append(cluster.vault(vault, node).list(f"/{kind}s/{name}/versions"))
        reads.append(cluster.vault(vault, node).ask("GET", f"/{kind}s/{name}"))
    for items in versions:
        same([item["tags"] for item in items], [tags] * 26, f"versions of a {kind} in {vault}")
    for item in reads:
        same(item["tags"], tags, f"tags of a {kind} in {vault}")
        if kind == "secret":
            same((item["value"], item["contentType"]), (VALUE, CONTENT_TYPE), f"secret in {vault}")
    if kind == "certificate":
        same(reads[-1]["policy"]["x509_props"]["sans"], certificate_policy()["x509_props"]["sans"], "names")


def check_objects(cluster, vault, tags):
    for kind, count in COUNTS.items():
        lists = [cluster.kluis(f"{kind} list --vault-name {vault}")]
        lists += [cluster.vault(vault, node).list(f"/{kind}s") for node in BOTH]
        if kind != "certificate":
            lists.append(cluster.management(FOLLOWER).list(f"{vault_path(vault)}/{kind}s?$top={PAGE_MAX}"))
        for items in lists:
            own = [item for item in items if f"/{kind}-" in item.get("id", item.get("kid"))]
            same([item["tags"] for item in own], [tags] * count, f"{kind}s of {vault}")
        check_object(cluster, vault, kind, tags)


def move_objects(cluster):
    """A backup made through one front end is restored through the other."""
    for vault, kind in itertools.product(OBJECT_TAGS, COUNTS):
        name = name_of(kind, 0)
        for source, target in (("https", "rpc"), ("rpc", "https")):
            blob = back_up(cluster, source, vault, kind, name)
            for verb in ("delete", "purge"):
                cluster.kluis(f"{kind} {verb} --vault-name {vault} --name {name}")
            restore(cluster, target, vault, kind, blob)
        check_object(cluster, vault, kind, OBJECT_TAGS[vault])


def back_up(cluster, front_end, vault, kind, name):
    if front_end == "https":
        return base64.urlsafe_b64decode(
            cluster.vault(vault, FOLLOWER).ask("POST", f"/{kind}s/{name}/backup")["value"] + "==")
    cluster.kluis(f"{kind} backup --vault-name {vault} --name {name} --file blob --force --timeout 60")
    return Path("blob").read_bytes()


def restore(cluster, front_end, vault, kind, blob):
    if front_end == "https":
        value = base64.urlsafe_b64encode(blob).decode().rstrip("=")
        cluster.vault(vault, FOLLOWER).ask("POST", f"/{kind}s/restore", {"value": value})
    else:
        Path("blob").write_bytes(blob)
        cluster.kluis(f"{kind} restore --vault-name {vault} --file blob --timeout 60")


def move_versions(cluster, name, versions, body):
    """Gives a secret its versions, moves it both ways into new vaults, and returns the size of its backup."""
    cluster.kluis(f"vault create --name {name}")
    in_parallel(lambda: cluster.vault(name, LEADER), lambda https, _: https.ask("PUT", "/secrets/s", body),
                range(versions), 16)
    for source, target in (("https", "rpc"), ("rpc", "https")):
        vault = f"{name}-{target}"
        cluster.kluis(f"vault create --name {vault}")
        blob = back_up(cluster, source, name, "secret", "s")
        restore(cluster, target, vault, "secret", blob)
        same(sum(map(len, cluster.vault(vault, LEADER).pages("/secrets/s/versions"))), versions, "restored versions")
        same(cluster.vault(vault, FOLLOWER).ask("GET", "/secrets/s")["value"], body["value"], "restored value")
    return len(blob)


def move_backup_of_several_frames(cluster):
    assert move_versions(cluster, "frames", 128, {"value": VALUE}) > 3 << 20


def move_largest_backup(cluster):
    size = move_versions(cluster, "large", BLOB_MAX // (len(VALUE) + 100), {"value": VALUE})
    assert BLOB_MAX * 0.99 < size <= BLOB_MAX, f"the backup has {size} bytes"


def move_all_versions(cluster):
    move_versions(cluster, "versions", VERSIONS_MAX, {"value": "x"})


def import_longest_chain(cluster):
    """A file of 65,536 bytes holds a chain of 16 certificates."""
    chain = ""
    for i in range(16):
        signer = ["-CA", f"{i - 1}.crt", "-CAkey", f"{i - 1}.key"] if i else []
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
            "-subj", f"/CN=link {i}", "-keyout", f"{i}.key", "-out", f"{i}.crt", *signer)
        chain = Path(f"{i}.crt").read_text() + chain
    file = (Path("15.key").read_text() + chain).ljust(65536, "\n")
    Path("chain.pem").write_text(file)
    https = cluster.vault(FULL, FOLLOWER)
    cluster.kluis(f"certificate import --vault-name {FULL} --name chain --file chain.pem", *tag_words(OBJECT_TAGS[FULL]))
    https.ask("POST", "/certificates/chain/import", {"value": file, "tags": OBJECT_TAGS[FULL], "policy": {
        "secret_props": {"contentType": "application/x-pem-file"}}})
    same(https.ask("GET", "/secrets/chain")["value"].count("BEGIN CERTIFICATE"), 16, "certificates of the chain")


def encrypt_most(cluster):
    https = cluster.vault(SHORT, FOLLOWER)
    plain = base64.urlsafe_b64encode(VALUE.encode()).decode().rstrip("=")
    https.ask("POST", "/keys/aes/create", {"kty": "oct", "key_size": 256})
    sealed = https.ask("POST", "/keys/aes/encrypt", {"alg": "A256GCM", "value": plain})
    opened = https.ask("POST", "/keys/aes/decrypt", {"alg": "A256GCM", **{k: sealed[k] for k in ("value", "iv", "tag")}})
    same(opened["value"], plain, "decrypted value")


# ---- contacts, issuers and roles ----

EMAILS = [f"{i:02}@".ljust(255, "e") for i in range(50)]
CONTACTS = [{"email": email, "name": "n" * 255, "phone": "1" * 255} for email in EMAILS]
ADMINISTRATORS = [{"email": email, "first_name": "f" * 255, "last_name": "l" * 255, "phone": "1" * 255}
                  for email in EMAILS]


def fill_contacts(cluster):
    https = cluster.vault(FULL, FOLLOWER)
    https.ask("PUT", "/certificates/contacts", {"contacts": CONTACTS})
    for i in range(26):
        https.ask("PUT", f"/certificates/issuers/{name_of('issuer', i)}",
                  {"provider": "Test", "org_details": {"admin_details": ADMINISTRATORS}})


def check_contacts(cluster, vault):
    https = cluster.vault(vault, FOLLOWER)
    issuer = https.ask("GET", f"/certificates/issuers/{name_of('issuer', 0)}")
    same(issuer["org_details"]["admin_details"], ADMINISTRATORS, "administrators")
    same(https.ask("GET", "/certificates/contacts")["contacts"], CONTACTS, "contacts over HTTPS")
    same(len(https.list("/certificates/issuers")), 26, "issuers over HTTPS")
    same(len(cluster.kluis(f"certificate issuer list --vault-name {vault}")), 26, "issuers over RPC")
    assert EMAILS[-1] in json.dumps(cluster.kluis(f"certificate contact list --vault-name {vault}"))


def fill_roles(cluster):
    """There are 500 custom roles. Some have 400 actions: the longest ones, or short ones."""
    path = f"{SCOPE}/providers/Microsoft.Authorization/roleDefinitions"
    query = "?api-version=2022-04-01"

    def permissions(i):
        actions = [f"x.{k}/".ljust(200 if i == 499 else 0, "a") for k in range(100 if i >= 475 else 1)]
        return [{"actions": ["Microsoft.KeyVault/vaults/read", *actions[1:]],
                 **dict.fromkeys(("notActions", "dataActions", "notDataActions"), actions)}]

    def put(arm, i):
        arm.ask("PUT", f"{path}/{uuid.uuid4()}{query}", {"properties": {
            "roleName": f"{i:03}".ljust(120, "r"), "description": "d" * 1024, "permissions": permissions(i)}})

    in_parallel(lambda: cluster.management(FOLLOWER), put, range(500), 50)
    for roles in ([role["properties"] for role in cluster.management(FOLLOWER).list(path + query)],
                  cluster.kluis("role definition list")):
        own = sorted((role for role in roles if role["roleName"][0].isdigit()), key=lambda role: role["roleName"])
        same([role["permissions"] for role in own], [permissions(i) for i in range(500)], "roles")


# ---- whole vaults, deleted things and the cluster ----

def move_vault(cluster, policies):
    cluster.kluis(f"vault backup --name {FULL} --file full.vault")
    cluster.kluis("backup verify full.vault")
    # The restore must take this withdrawal out of every policy of the backup.
    less = {**PERMISSIONS, "secrets": PERMISSIONS["secrets"][1:]}
    policies = [dict(policy, permissions=less) for policy in policies]
    cluster.management(FOLLOWER).ask("PUT", f"{vault_path(FULL)}/accessPolicies/replace",
                                     {"properties": {"accessPolicies": policies}})
    cluster.kluis(f"vault restore --file full.vault --name {COPY}")
    same(cluster.kluis(f"vault show --name {COPY}")["tags"], VAULT_TAGS[FULL], "tags of the restored vault")
    check_policies(cluster, COPY, policies)
    check_objects(cluster, COPY, OBJECT_TAGS[FULL])
    check_contacts(cluster, COPY)


def list_deleted(cluster):
    for (vault, tags), kind in itertools.product(OBJECT_TAGS.items(), COUNTS):
        https = cluster.vault(vault, FOLLOWER)
        for i in range(26):
            https.ask("DELETE", f"/{kind}s/{name_of(kind, i)}")
        for items in (https.list(f"/deleted{kind}s"), cluster.kluis(f"{kind} list-deleted --vault-name {vault}")):
            own = [item for item in items if f"/{kind}-" in item.get("id", item.get("kid"))]
            same([item["tags"] for item in own], [tags] * 26, f"deleted {kind}s of {vault}")
    arm = cluster.management(FOLLOWER)
    for vault in VAULT_TAGS:
        arm.ask("DELETE", vault_path(vault))
    deleted = arm.list(f"{SCOPE}/providers/Microsoft.KeyVault/deletedVaults")
    same({vault["name"]: vault["properties"]["tags"] for vault in deleted}, VAULT_TAGS, "deleted vaults")
    same(len(cluster.kluis("vault list-deleted")), len(VAULT_TAGS), "deleted vaults over RPC")


def back_up_cluster(cluster):
    cluster.kluis("cluster backup --file all.cluster")
    cluster.kluisd("restore", "--config", "n1.conf", "--from", "all.cluster", "--check")


def main():
    with Cluster(*sys.argv[1:3]) as cluster:
        def step(function, *arguments):
            start = time.monotonic()
            cluster.lead(LEADER)
            result = function(cluster, *arguments)
            print(f"{function.__name__}: {time.monotonic() - start:.1f} s", flush=True)
            return result

        cluster.create()
        step(fill_vaults)
        policies = step(fill_policies)
        for function in (list_vaults_with_policies, fill_objects, import_longest_chain, encrypt_most, fill_contacts):
            step(function)
        for vault, tags in OBJECT_TAGS.items():
            step(check_objects, vault, tags)
        step(move_objects)
        step(move_vault, policies)
        for function in (fill_roles, back_up_cluster, list_deleted, move_backup_of_several_frames):
            step(function)
        if "--largest" in sys.argv[3:]:
            step(move_largest_backup)
            step(move_all_versions)


if __name__ == "__main__":
    main()

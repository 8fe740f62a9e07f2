"""Runs the main operations on nodes and clients that have only OpenSSL's FIPS and base providers.

Usage: operations.py KLUISD KLUIS SHIFTED_CLOCK, on a machine with the FIPS module. The openssl command checks the
results.
"""
import base64
import hashlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "compat/recorded"))
from recording import PASSWORD, Recording, preload  # noqa: E402
from three_nodes import NODES, Cluster, run, until  # noqa: E402

POLICY = "FIPS policy forbids"
DIGEST = base64.b64encode(hashlib.sha256(b"text").digest()).decode()


def openssl(command):
    """Runs openssl without the policy, as on another machine."""
    env = {name: value for name, value in os.environ.items() if name != "OPENSSL_CONF"}
    return run("openssl", *command.split(), env=env)


def use_fips(cluster, properties="default_properties = fips=yes"):
    """Gives the policy to all nodes and commands that start from now on."""
    module = openssl("info -modulesdir").strip() + "/fips.so"
    openssl(f"fipsinstall -pedantic -module {module} -out module.cnf")
    Path("fips.cnf").write_text(f"openssl_conf = a\n.include {Path.cwd()}/module.cnf\n[a]\nproviders = p\n"
                                f"alg_section = g\n[p]\nfips = fips_sect\nbase = b\n[b]\nactivate = 1\n"
                                f"[g]\n{properties}\n")
    cluster.env["OPENSSL_CONF"] = os.environ["OPENSSL_CONF"] = f"{Path.cwd()}/fips.cnf"
    assert subprocess.run("openssl md5 fips.cnf".split(), capture_output=True).returncode != 0, "MD5 still works"


def use_default(cluster):
    del cluster.env["OPENSSL_CONF"], os.environ["OPENSSL_CONF"]


def restart(cluster):
    for n in NODES:
        cluster.restart(n)
    until("the cluster to serve", lambda: cluster.succeeds("secret list --vault-name team"), cluster.last_log_lines)


def refused(cluster, command, text=POLICY, env=None):
    done = cluster.attempt(command, env)
    assert done.returncode != 0 and text in " ".join(done.stderr.split()), f"{command}: {done.stderr}"
    return done.stderr


def login(cluster, name, file="password"):
    """Returns the command and the environment for a user's login."""
    env = {key: value for key, value in cluster.env.items() if key != "KLUIS_TOKEN_FILE"}
    return f"login -u {name} --password-file {file}", env


def logs_in(cluster, name):
    done = cluster.attempt(*login(cluster, name))
    assert done.returncode == 0, done.stderr
    cluster.attempt("logout", login(cluster, name)[1])


def create_certificate(cluster, name, vault="team", **policy):
    policy.setdefault("issuerParameters", {"name": "Self"})
    policy.setdefault("x509CertificateProperties", {"subject": f"CN={name}.example.com"})
    cluster.kluis(f"certificate create --vault-name {vault} --name {name} --policy", json.dumps(policy))


def create_authority(cluster, vault="team"):
    create_certificate(cluster, "root", vault, keyProperties={"keyType": "EC", "curve": "P-256", "exportable": False},
                       x509CertificateProperties={"subject": "CN=Example CA", "basicConstraints": {"ca": True}})


def agent(name, vault="team"):
    """Returns the command that writes the certificate in all of the agent's formats."""
    entry = {"certificate": name, "key": "agent.key", "chain": "agent.crt", "pfx": "agent.pfx"}
    Path("agent.json").write_text(json.dumps({"vault": vault, "files": [entry]}))
    return "agent --config agent.json --once"


def holds_key_pair(pfx):
    openssl(f"pkcs12 -in {pfx} -passin pass: -nodes -out pair.pem")
    return openssl("pkey -in pair.pem -pubout") == openssl("x509 -in pair.pem -noout -pubkey")


def test_secrets(cluster):
    item = "--vault-name team --name db"
    cluster.kluis(f"secret set {item} --value first")
    cluster.kluis(f"secret backup {item} --file db.backup")
    for step in "delete", "recover", "delete", "purge":
        cluster.kluis(f"secret {step} {item}")
    cluster.kluis("secret restore --vault-name team --file db.backup")
    cluster.kluis("operator rotate")
    cluster.kluis("vault rotate-key --name team")
    assert cluster.vault("team", 1).ask("GET", "/secrets/db")["value"] == "first"


def test_signatures(cluster):
    for name, kind in dict(RS="RSA", PS="RSA", ES256="EC --curve P-256", ES384="EC --curve P-384",
                           ES512="EC --curve P-521").items():
        key = f"--vault-name team --name {name}"
        cluster.kluis(f"key create {key} --kty {kind}")
        cluster.kluis(f"key download {key} --file {name}.pem")
        for bits in [name[2:]] if name[2:] else ["256", "384", "512"]:
            digest = hashlib.new(f"sha{bits}", b"text").digest()
            use = f"{key} --algorithm {name[:2]}{bits} --digest {base64.b64encode(digest).decode()}"
            signature = cluster.kluis(f"key sign {use}")["signature"]
            assert cluster.kluis(f"key verify {use} --signature={signature}")["isValid"]
            if kind == "RSA":
                Path("digest").write_bytes(digest)
                Path("signature").write_bytes(base64.urlsafe_b64decode(signature + "=="))
                pss = "-pkeyopt rsa_padding_mode:pss -pkeyopt rsa_pss_saltlen:digest" if name == "PS" else ""
                openssl(f"pkeyutl -verify -pubin -inkey {name}.pem -in digest -sigfile signature "
                        f"-pkeyopt digest:sha{bits} {pss}")


def test_encryption(cluster):
    cluster.kluis("key create --vault-name team --name aes --kty oct")
    for name, algorithm in ("RS", "RSA-OAEP"), ("RS", "RSA-OAEP-256"), ("aes", "A256GCM"), ("aes", "A256KW"):
        use = f"--vault-name team --name {name} --algorithm {algorithm}"
        there, back = ("wrap", "unwrap") if algorithm == "A256KW" else ("encrypt", "decrypt")
        made = cluster.kluis(f"key {there} {use} --value {DIGEST}")
        extra = [f"--{part}={made[part]}" for part in ("iv", "tag") if made.get(part)]
        assert cluster.kluis(f"key {back} {use} --value={made['result']}", *extra)["result"] == DIGEST
    refused(cluster, f"key encrypt --vault-name team --name RS --algorithm RSA1_5 --value {DIGEST}")
    refused(cluster, f"key decrypt --vault-name team --name RS --algorithm RSA1_5 --value {DIGEST}")
    refused(cluster, "key create --vault-name team --name forbidden --kty EC --curve P-256K")


def test_certificates(cluster):
    create_authority(cluster)
    cluster.kluis("certificate issuer create --vault-name team --issuer-name internal --provider-name Kluis "
                  "--ca root --dns-names *.example.com --max-lifetime P90D")
    create_certificate(cluster, "web", issuerParameters={"name": "internal"})
    create_certificate(cluster, "pem", secretProperties={"contentType": "application/x-pem-file"})
    cluster.kluis("certificate download --vault-name team --name root --file root.crt")
    for file in "web.pfx", "again.pfx":
        cluster.kluis(f"secret download --vault-name team --name web --file {file} --encoding base64")
    assert Path("web.pfx").read_bytes() == Path("again.pfx").read_bytes()
    assert holds_key_pair("web.pfx")
    openssl("verify -CAfile root.crt pair.pem")
    cluster.kluis("certificate import --vault-name team --name copy --file web.pfx")
    for name in "web", "pem":
        cluster.kluis(agent(name))
        assert holds_key_pair("agent.pfx")
    version = cluster.kluis("certificate show --vault-name team --name web")["version"]
    cluster.kluis(f"certificate revoke --vault-name team --ca root --name web --version {version} --reason superseded")


def test_imports(cluster):
    """A file that the policy forbids must not be reported as damaged, or as having another password."""
    key = "key import --vault-name team --name imported --password-file password --pem-file"
    certificate = "certificate import --vault-name team --name brought --password-file password --file"
    openssl("req -x509 -newkey rsa:2048 -nodes -subj /CN=imported -keyout rsa.key -out rsa.crt")
    export = "pkcs12 -export -inkey rsa.key -in rsa.crt -passout file:password"
    encrypt = "pkcs8 -topk8 -in rsa.key -passout file:password"
    koblitz = "req -x509 -newkey ec -pkeyopt group:secp256k1 -nodes -subj /CN=imported"
    for command, make, allowed in ((key, encrypt, True), (key, f"{encrypt} -scrypt", False),
                                   (key, "rsa -in rsa.key -traditional -aes256 -passout file:password", False),
                                   (key, "genpkey -algorithm EC -pkeyopt group:P-256", True),
                                   (key, "genpkey -algorithm EC -pkeyopt group:secp256k1", False),
                                   (key, "ecparam -genkey -noout -name secp256k1", False),
                                   (key, "genpkey -algorithm RSA -pkeyopt rsa_keygen_pubexp:3", False),
                                   (certificate, f"{koblitz} -keyout file", False),
                                   (certificate, f"{export} -pbmac1_pbkdf2", True),
                                   (certificate, export, False), (certificate, f"{export} -legacy -nomac", False)):
        openssl(f"{make} -out file")
        done = cluster.attempt(f"{command} file")
        assert done.returncode == 0 if allowed else POLICY in " ".join(done.stderr.split()), f"{make}: {done.stderr}"


def test_logins(cluster):
    cluster.kluis("principal create --kind user --name ann --password-file password")
    logs_in(cluster, "ann")
    for wrong in "short", "another long password":
        Path("wrong").write_text(wrong)
        command, env = login(cluster, "ann", "wrong")
        refused(cluster, command, "the name or the password is wrong", env)
    assert cluster.access_token(cluster.kluis("principal create --name job"), 2)


def test_reload_during_start(cluster):
    """Sends SIGHUP during the provider's self-test, which makes the start much slower."""
    cluster.kill(3)
    cluster.start(3)
    node = cluster.processes[3]
    while "fips.so" not in Path(f"/proc/{node.pid}/maps").read_text():
        assert node.poll() is None, cluster.last_log_lines()
    node.send_signal(signal.SIGHUP)
    until("node 3 to serve or end", lambda: node.poll() is not None or cluster.succeeds(
        f"secret list --vault-name team --endpoint {cluster.endpoint(3)} --timeout 2"))
    assert node.poll() is None, "SIGHUP has killed the node"


def test_failover_and_restore(cluster):
    cluster.kluis("vault backup --name team --file team.backup")
    cluster.kluis("vault restore --name copy --file team.backup")
    cluster.lead(1)
    cluster.kill(1)
    cluster.kluis("secret set --vault-name team --name db --value second --timeout 60")
    cluster.kluis("cluster backup --file cluster.backup")
    for n in 2, 3:
        cluster.kill(n)
    for n in NODES:
        os.rename(f"data-{n}", f"lost-{n}")
    cluster.kluisd("restore", "--config", "n1.conf", "--from", "cluster.backup")
    for n in 2, 3:
        cluster.kluisd("--join", "--config", f"n{n}.conf")
    restart(cluster)
    assert cluster.kluis("secret show --vault-name team --name db")["value"] == "second"
    assert cluster.kluis("secret show --vault-name copy --name db")["value"] == "first"
    logs_in(cluster, "ann")


def new_cluster(cluster):
    use_fips(cluster)
    cluster.create()
    cluster.kluis("vault create --name team")
    assert "FIPS provider" in Path("n1.log").read_text()
    for test in (test_secrets, test_signatures, test_encryption, test_certificates, test_imports, test_logins,
                 test_reload_during_start, test_failover_and_restore):
        test(cluster)
        print("ok", test.__name__)
    use_default(cluster)


def changed_policy(cluster):
    """The recorded cluster of level 17 changes to the policy, which here consists only of the providers, and back."""
    vault = "--vault-name koblitz"
    sign = f"key sign {vault} --name koblitz --algorithm ES256K --digest {DIGEST}"
    use_fips(cluster, properties="")
    cluster.serve(*NODES)
    for n in NODES:
        until("a write", lambda: cluster.succeeds(f"secret set {vault} --name from-{n} --value v "
                                                  f"--endpoint {cluster.endpoint(n)}"), cluster.last_log_lines)
    cluster.kluis(agent("web", "koblitz"))
    refused(cluster, sign)
    refused(cluster, f"key rotate {vault} --name koblitz")
    refused(cluster, f"certificate create {vault} --name leaf", "replace the CA")
    leaf = cluster.kluis(f"certificate show {vault} --name leaf")["version"]
    revoke = f"certificate revoke {vault} --ca root --name leaf"
    refused(cluster, f"{revoke} --version {leaf}", "replace the CA")
    create_authority(cluster, "koblitz")  # A new version leaves the list of the old key to be signed.
    create_certificate(cluster, "leaf", "koblitz", issuerParameters={"name": "internal"})
    refused(cluster, revoke, "replace the CA")
    cluster.kluis(f"key backup {vault} --name koblitz --file koblitz.backup")
    messages = [refused(cluster, command, "reset the password", env)
                for command, env in (login(cluster, "ann"), login(cluster, "bob"))]
    assert messages[0] == messages[1], "the message reveals which user exists"
    cluster.kluis("principal update --id ann --password-file password")
    logs_in(cluster, "ann")

    use_default(cluster)
    restart(cluster)
    logs_in(cluster, "ann")
    cluster.kluis(sign)
    print("ok changed_policy")


preload(sys.argv[3])
with Cluster(*sys.argv[1:3]) as nodes:
    nodes.cluster_settings = "rsa1_5 = yes\n"
    Path("password").write_text(PASSWORD)
    new_cluster(nodes)
with Recording("level-17", *sys.argv[1:3]) as nodes:
    nodes.unpack()
    Path("password").write_text(PASSWORD)
    changed_policy(nodes)

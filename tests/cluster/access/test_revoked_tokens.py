"""test_revoked_tokens.py KLUISD KLUIS: removing a credential ends its tokens on every node, and the
audit record of a login names that credential.
"""
import json
import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from access.test_removed_credential import add_certificate, log_in  # noqa: E402
from three_nodes import NODES, Cluster, Https, until  # noqa: E402


class Holder:
    """Logs in with a new secret of the service, and keeps a connection to each node."""

    def __init__(self, cluster, app):
        made = cluster.kluis(f"principal credential add --id {app}")
        self.key_id = made["credentials"][-1]["keyId"]
        self.removal = f"principal credential remove --id {app} --key-id {self.key_id}"
        self.cluster, self.token = cluster, until("a token", lambda: cluster.access_token(made, 1))
        self.connect()

    def connect(self):
        self.connections = [self.cluster.vault("team", n) for n in NODES]
        for connection in self.connections:
            connection.headers["Authorization"] = f"Bearer {self.token}"

    def statuses(self):
        return {connection.send("GET", "/secrets")[0] for connection in self.connections}


class Patient(Cluster):
    """Waits longer, because hashing a password can take many seconds on a busy machine."""

    def kluis(self, command, *words, env=None):
        return super().kluis(command, *words, "--timeout", "50", env=env)

    def attempt(self, command, env=None):
        return super().attempt(command + (" --timeout 50" if "password" in command else ""), env)


def create_service(cluster):
    cluster.kluis("vault create --name team --enable-rbac-authorization true")
    app = cluster.kluis("principal create --name job --no-secret")["appId"]
    cluster.kluis(f"role assignment create --assignee {app} --scope / --role", "Key Vault Reader")
    return app


def check_login_record(cluster, who, key_id, kind):
    def details():
        records = json.loads(cluster.attempt(f"audit search --principal {who} -o json").stdout or "[]")
        return [r["details"] for r in records if r["operation"].endswith("Token") and key_id in str(r)]

    found = until(f"the login with a {kind}", details)[0]
    assert (found["credential_id"], found["credential_kind"]) == (key_id, kind), found


def check_secrets(cluster, app):
    stolen, rotated, kept = (Holder(cluster, app) for _ in range(3))
    cluster.kluis(rotated.removal, "--keep-tokens")
    assert cluster.attempt(f"{stolen.removal} --keep-tokens --revoke-tokens").returncode == 2
    assert stolen.statuses() == {200}
    for options in [], ["--revoke-tokens"]:
        cluster.kluis(stolen.removal, *options)
        assert stolen.statuses() == {401} and rotated.statuses() == kept.statuses() == {200}
    cluster.kluis(rotated.removal)
    assert rotated.statuses() == {401} and kept.statuses() == {200}
    for unknown in f"--key-id {app}", "--issuer corp --subject a", f"--issuer {'a' * 120} --subject a":
        assert cluster.attempt(f"principal credential remove --id {app} {unknown}").returncode == 3
    check_login_record(cluster, app, stolen.key_id, "secret")


def check_graph(cluster, app):
    removed, kept = Holder(cluster, app), Holder(cluster, app)
    graph = Https("graph", cluster.ports[1]["https"], "1.0")
    graph.ask("POST", f"/v1.0/applications/{app}/removePassword", {"keyId": removed.key_id})
    assert removed.statuses() == {401} and kept.statuses() == {200}


def check_session_ends(cluster, command, env):
    cluster.kluis("whoami", env=env)
    cluster.kluis(command)
    assert "was revoked" in cluster.attempt("whoami", env).stderr


def check_certificate(cluster, app, env):
    other = add_certificate(cluster, app, "other")
    add_certificate(cluster, app, "stolen")
    key_id = cluster.kluis(f"principal show --id {app}")["credentials"][-1]["keyId"]
    Path("stolen.pem").write_text(Path("stolen.pem").read_text() + Path("stolen.crt").read_text())
    cluster.kluis(f"login --service-principal -u {app} --certificate stolen.pem", env=env)
    check_session_ends(cluster, f"principal credential remove --id {app} --key-id {key_id}", env)
    assert log_in(cluster, app, other, 30).returncode == 0
    check_login_record(cluster, app, key_id, "certificate")


def check_replaced_password(cluster, env):
    for name in "old", "new":
        Path(name).write_text(f"the {name} password\n")
    key_id = cluster.kluis("principal create --kind user --name ann --password-file old")["credentials"][0]["keyId"]
    cluster.kluis("login -u ann --password-file old", env=env)
    change = "principal update --id ann --password-file new"
    assert "add --current-password-file" in cluster.attempt(change, env).stderr
    assert "current password is wrong" in cluster.attempt(f"{change} --current-password-file new", env).stderr
    other = env | {"XDG_CONFIG_HOME": os.path.abspath("other-machine")}
    cluster.kluis("login -u ann --password-file old", env=other)
    cluster.kluis(f"{change} --current-password-file old", env=env)
    assert "was revoked" in cluster.attempt("whoami", other).stderr
    check_login_record(cluster, "ann", key_id, "password")
    records = cluster.kluis("audit search --principal ann")
    assert {r["status"] for r in records if r["operation"].endswith("ChangePassword")} == {"OK", "INVALID_ARGUMENT"}
    assert "old password" not in str(records) and "new password" not in str(records)
    # The session that changed the password has continued, and ends with an administrator's reset.
    check_session_ends(cluster, "principal update --id ann --password-file old", env)


def main():
    with Patient(*sys.argv[1:]) as cluster:
        cluster.create()
        app = create_service(cluster)
        env = {name: value for name, value in cluster.env.items() if name != "KLUIS_TOKEN_FILE"}
        env["XDG_CONFIG_HOME"] = cluster.directory.name
        check_secrets(cluster, app)
        check_graph(cluster, app)
        check_certificate(cluster, app, env)
        check_replaced_password(cluster, env)


if __name__ == "__main__":
    main()

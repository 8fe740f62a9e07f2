"""test_host_process.py KLUISD KLUIS HOST_PROCESS PATTERN...: runs the matching cases of host_process.c.

They log in with a certificate and reach the nodes by name, because that takes the most locks in other libraries.
"""
import os
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import NODES, Cluster, run  # noqa: E402


class Named(Cluster):
    def kluisd(self, *words):
        return super().kluisd(*(word.replace("127.0.0.1,", "127.0.0.1,localhost,") for word in words))


def main(kluisd, kluis, program, *patterns):
    program = os.path.realpath(program)
    with Named(kluisd, kluis) as c:
        c.create()
        run(*"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=guest".split(),
            *"-keyout guest.key -out guest.crt".split())
        Path("guest.pem").touch(0o600)
        Path("guest.pem").write_text(Path("guest.crt").read_text() + Path("guest.key").read_text())
        service = c.kluis("principal create --name guest --no-secret")["appId"]
        c.kluis(f"principal credential add --id {service} --certificate guest.crt")
        vault = c.kluis("vault create --name guest --enable-rbac-authorization")["id"]
        c.kluis(f"role assignment create --assignee {service} --scope {vault} --role", "Key Vault Administrator")
        c.kluis("secret set --vault-name guest --name db --value example")
        env = dict(c.env, KLUIS_CLIENT_ID=service, KLUIS_CLIENT_CERTIFICATE_FILE="guest.pem",
                   KLUIS_ENDPOINT=",".join(f"localhost:{c.ports[n]['client']}" for n in NODES))
        del env["KLUIS_TOKEN_FILE"]
        for pattern in patterns:
            subprocess.run([program, pattern], env=env, check=True)


if __name__ == "__main__":
    main(*sys.argv[1:])

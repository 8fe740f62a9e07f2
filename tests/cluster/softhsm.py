"""Gives the nodes of a test SoftHSM tokens. The nodes must load them through tests/lib/faulty_token.c, which protects
a token against concurrent logins and kills.
"""
import os
from pathlib import Path

from three_nodes import run

PIN = "1234"


def settings(module):
    """Returns the lines for the section [this]."""
    return f"pkcs11_module = {os.path.realpath(module)}\npkcs11_token = test\npkcs11_pin_file = pin\n"


def use(cluster, n, name):
    """Selects the token in the folder `name` for new processes. A missing one is created with the keys of node n."""
    folder = Path(name).absolute()
    os.environ.update(SOFTHSM2_CONF=f"{folder}.conf", FAULTY_TOKEN=str(folder))
    if not folder.exists():
        (folder / "tokens").mkdir(parents=True)
        Path(f"{folder}.conf").write_text(f"directories.tokendir = {folder}/tokens\nlog.level = ERROR\n")
        Path("pin").touch(0o600)
        if not Path("pin").read_text():  # Running nodes may be reading the file.
            Path("pin").write_text(PIN)
        run("softhsm2-util", "--init-token", "--free", "--label", "test", "--pin", PIN, "--so-pin", "5678")
        cluster.kluisd("--make-hsm-keys", "--config", f"n{n}.conf")

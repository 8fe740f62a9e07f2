"""test_archive_lagging.py KLUISD KLUIS: restores a lost region whose last archived state is far behind the others."""
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import TwoRegions  # noqa: E402
from three_nodes import until  # noqa: E402


def main():
    with TwoRegions(*sys.argv[1:3]) as c:
        c.create()
        c.create_archiver()
        for vault, region in ("purged", "east"), ("kept", "west"):
            c.kluis(f"vault create --name {vault} --location {region}")
            c.kluis(f"secret set --vault-name {vault} --name db --value archived")
        c.start_archiver()
        c.stop_archiver()

        c.kluis("vault delete --name purged")
        c.kluis("vault purge --name purged")
        for _ in range(2):
            c.kluis("operator rotate")
        time.sleep(16)  # The name is released meanwhile.
        c.kill(3)
        c.start_archiver()
        until("the lag to show", lambda: c.rows()[-1]["state"] == "partial")
        c.kill_archiver()

        assert "vault purged that no longer owns the name" in c.restore("--newest-per-group")
        assert [vault["name"] for vault in c.kluis("vault list")] == ["kept"]
        assert c.kluis("secret show --vault-name kept --name db")["value"] == "archived"
        # The keyring has the first root key and the third.
        before = c.kluis("operator key-status")["backupKey"]
        c.kluis("operator rotate --backup-key")
        assert c.kluis("operator key-status")["backupKey"] != before

        # The fenced copy must have kept its root key.
        Path("proof").write_text(c.kluisd("--operator-token", "seal"))
        until("the copy", lambda: c.succeeds("vault resolve --name purged --group 2 --keep --proof-file proof"))
        assert c.kluis("secret show --vault-name purged --name db")["value"] == "archived"


if __name__ == "__main__":
    main()

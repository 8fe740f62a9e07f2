"""test_archive_given_up.py KLUISD KLUIS: restores the archive to times before a lost region was given up."""
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from archived_nodes import TwoRegions, stamp  # noqa: E402
from three_nodes import until  # noqa: E402

UNREAD = "the later state of the vault lost cannot be read"


def moment():
    time.sleep(0.3)
    now = time.time()
    time.sleep(0.3)
    return now


def main():
    with TwoRegions(*sys.argv[1:3]) as c:
        c.create()
        c.create_archiver()
        c.kluis("vault create --name team --location west")
        scope = c.kluis("vault create --name lost --location east --enable-rbac-authorization")["id"]
        c.kluis("principal create --name reader --no-secret")
        c.kluis(f"role assignment create --assignee reader --scope {scope} --role", "Key Vault Secrets User")
        c.start_archiver()
        healthy = moment()
        c.kluis("secret set --vault-name lost --name last --value archived")
        c.await_archived(moment())

        c.kill(3)
        until("a write", lambda: c.succeeds("secret set --vault-name team --name database --value outage"))
        outage = moment()
        Path("proof").write_text(c.kluisd("--operator-token", "seal"))
        until("east to be given up",
              lambda: c.succeeds("region remove --name east --lost --accept-data-loss --proof-file proof"))
        c.await_archived(moment())
        c.stop_archiver()
        c.lose_all_nodes()

        # East's later entries may have withdrawn access, so the operator must choose.
        done = c.try_restore("--to", stamp(healthy))
        assert done.returncode != 0 and UNREAD in done.stdout and "--withdrawals" in done.stderr, done

        # The archive has nothing later of east, so there is nothing to choose.
        assert UNREAD not in c.restore("--to", stamp(outage), "--newest-per-group")
        assert c.kluis("secret show --vault-name team --name database")["value"] == "outage"
        assert c.kluis("secret show --vault-name lost --name last")["value"] == "archived"
        assert len(c.kluis(f"role assignment list --assignee reader --scope {scope}")) == 1


if __name__ == "__main__":
    main()

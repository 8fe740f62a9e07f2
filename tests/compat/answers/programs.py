"""The scenarios for the kluis command and for libkluis."""
import itertools
import json
import os
import re
from pathlib import Path

from members_cases import POLICY, ROTATION, S, openssl
from over_rpc import PASSWORD
from recorder import WEAK_TOKEN
from three_nodes import SUBSCRIPTION, run

# The examples that are left out contact other hosts, never end, or depend on background work.
EXAMPLE = re.compile(r"^kluis (?:vault|secret|key|certificate|principal|group|role|subscription|events|whoami"
                     r"|backup (?:verify|revocation)|region (?:list|show)|trust list|webhook list)\b.*", re.M)
LEFT_OUT = re.compile(r"OPTIONS|--follow|purge-status|rotate-key|schedule-backup|enable-purge-protection|/run/"
                      r"|--enabled false|--ops sign|secret generate|^kluis vault (delete|purge|recover) ")
# The age of a stale read, and the size and log position of a backup.
VARIES = r"at most [\d.]+ s old|(Bytes|Index) +\d+"
CANARY_DIFFERENCES = 5


def play_transcript(recorder):
    """Runs the commands of commands.txt that concern vaults and secrets."""
    lines = re.findall(r"^\$ (.*)", (recorder.source / "tests/compat/commands.txt").read_text(), re.M)
    for line in itertools.takewhile(lambda line: not line.startswith("kluis version"), lines):
        if "stale" in line:
            recorder.wait_for_replicas()
        recorder.shell(line, VARIES)
    for token in "wrong", WEAK_TOKEN:
        for words in "secret show --vault-name team -n bin", "key list --vault-name team", "vault delete -n team":
            recorder.shell(f"KLUIS_TOKEN={token} KLUIS_TOKEN_FILE= kluis {words}")
    for words in ("--value x --tags $(seq -f k%g=v 2000)", r"--value x --content-type $(printf '\377')",
                  "--value $(seq -s, 9000)", "--frobnicate"):
        recorder.shell(f"kluis secret set --vault-name team -n bad {words}")


def play_examples(recorder):
    """Runs the examples of the command reference, with those that remove something at the end."""
    openssl("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a -keyout key.pem -out app.pem")
    role = {"Name": "Signer", "DataActions": ["Microsoft.KeyVault/vaults/keys/sign/action"], "AssignableScopes": ["/"]}
    files = {"pw": PASSWORD, "note.txt": "note" * 16, ".env": "A=b\n", "shop.json": '{"a": "b"}',
             "policy.json": json.dumps(POLICY), "rotation.json": json.dumps(ROTATION), "role.json": json.dumps(role),
             "www.pem": Path("key.pem").read_text() + Path("app.pem").read_text()}
    for name, text in files.items():
        Path(name).write_text(text)
    for vault in "other", "stage":
        recorder.shell(f"kluis vault create --name {vault}")
    reference = recorder.source / "client/docs/command-reference.md"
    if not reference.exists():  # The releases that are named 0.1.0 have the page in another place.
        reference = recorder.source / "client/commands.md"
    blocks = re.findall(r"```text\n(.*?)```", reference.read_text(), re.S)
    lines = [line.replace(S, f"/subscriptions/{SUBSCRIPTION}").replace("3072", "2048").split(" | ")[0].split(" > ")[0]
             for line in EXAMPLE.findall("".join(blocks)) if not LEFT_OUT.search(line)]
    # An example's date may have passed. A background task would then add an expiry event at an unpredictable step.
    lines = [re.sub(r"--expires \d{4}-", "--expires 2096-", line) for line in lines]
    # The answer to a time of day would depend on the time of the run.
    lines = [re.sub(r"--to (\d\d:\d\d)\b", r"--to 2026-01-01T\1:00Z", line) for line in lines]

    def phase(line):
        if re.match("kluis (principal|group) (create|delete)", line):
            return 0 if "create" in line else 3
        return 2 if re.search("delete|remove|recover|purge", line) else 1
    for line in sorted(lines, key=phase):
        if recorder.shell(line, VARIES) == 0 and re.search(" (show|list)", line) and not re.search(" -o|--out", line):
            recorder.shell(f"{line} -o json", VARIES)


def play_library(recorder):
    """Runs api.c, which checks its own results, with the older shared library."""
    library = recorder.older / "client/lib"
    run(os.environ.get("CC", "cc"), f"-I{recorder.source}/client/include", f"{recorder.source}/tests/compat/api.c",
        "-o", "api", f"-L{library}", f"-Wl,-rpath,{library}", "-lkluis", "-lpthread")
    assert recorder.shell("./api") == 0


def canary(changed):
    """Returns a scenario in which `changed` alters the last five steps, but not their titles."""
    def play(recorder):
        secret = {"vault": "team", "name": "s"}
        recorder.call("Vaults/Create", {"name": "team"})
        versions = [recorder.call("Secrets/Set", secret)["secret"]["version"] for _ in range(2)]
        recorder.call("Secrets/Get", {**secret, "version": versions[changed]}, "of another version")
        recorder.call("Secrets/List", {"vault": "team"}, "by another caller", token=WEAK_TOKEN if changed else None)
        recorder.request("team.vault", "GET", "/none", headers={"x-ms-client-request-id": "ab"[changed]})
        recorder.request("team.vault", "PATCH", "/secrets/s?api-version=7.4", {"contentType": "ab"[changed]})
        recorder.shell("kluis secret show --vault-name team --name s")
    return play

"""test_paused_expiry.py KLUISD KLUIS SHIFTED_CLOCK: tests that a node accepts nothing that expired during its pause."""
import json
import signal
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from clocks.simulated_time import HOUR, ShiftedCluster, preload  # noqa: E402
from three_nodes import STEADY_LEADER, base64url, pause, until  # noqa: E402

SIGN = {"alg": "RS256", "value": base64url(bytes(32))}
PAUSED = 3


class Steady(ShiftedCluster):
    cluster_settings = STEADY_LEADER


def signer(cluster, n, token=None):
    https = cluster.vault("team", n)
    if token:
        https.headers["Authorization"] = f"Bearer {token}"
    return https


def main():
    preload(sys.argv[3])
    with Steady(*sys.argv[1:3]) as c:
        c.create()
        app = c.kluis("principal create --name app")
        c.kluis("vault create --name team")
        c.kluis(f"vault set-policy --name team --spn {app['appId']} --key-permissions sign")
        c.vault("team", 1).ask("POST", "/keys/lasting/create", {"kty": "RSA"})
        brief = {"kty": "RSA", "attributes": {"exp": int(time.time()) + HOUR}}
        c.vault("team", 1).ask("POST", "/keys/brief/create", brief)
        c.lead(1)
        token = until("a login", lambda: c.access_token(app, 1))
        calls = [("/keys/lasting/sign", token, 401), ("/keys/brief/sign", None, 403)]
        waiting = [signer(c, PAUSED, who) for _, who, _ in calls]
        for https, (path, _, _) in zip(waiting, calls):
            until("a signature", lambda: https.send("POST", path, SIGN)[0] == 200)

        pause(c.processes[PAUSED])
        c.set_clock_error(2 * HOUR, nodes=(1, 2))
        for n in 1, 2:  # A node holds purges from the moment at which its own time follows the clocks.
            until(f"node {n} to notice", lambda: c.clock(n).get("purgesHeld"))
        for path, who, refusal in calls:
            until("the leader to refuse", lambda: signer(c, 1, who).send("POST", path, SIGN)[0] == refusal)
        for https, (path, _, _) in zip(waiting, calls):
            https.connection.request("POST", f"{path}?api-version=7.4", json.dumps(SIGN), https.headers)
        c.processes[PAUSED].send_signal(signal.SIGCONT)
        statuses = [https.connection.getresponse().status for https in waiting]
        assert min(statuses) >= 400, statuses


if __name__ == "__main__":
    main()

"""test_growth.py KLUISD KLUIS COUNTER [N]: checks that other teams do not make a team's calls more
expensive, and cannot take all deployment slots. Prints the store reads of three nodes for each call
beside N and 10 N teams, each with a resource group, a vault, a role assignment and a webhook."""
import itertools
import json
import os
import sys
import threading
import urllib.parse
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "cluster"))
from three_nodes import DOMAIN, NODES, STEADY_LEADER, SUBSCRIPTION, Https, until  # noqa: E402
from events.webhook_parts import Posting, Receiver  # noqa: E402

COUNTER = os.path.realpath(sys.argv[3])
SUB = f"/subscriptions/{SUBSCRIPTION}"
OTHER_SUB = f"/subscriptions/{uuid.UUID(int=2)}"
VAULTS = "/providers/Microsoft.KeyVault/vaults"
ASSIGNMENTS = "/providers/Microsoft.Authorization/roleAssignments"
GROUP = f"{SUB}/resourceGroups/Web"
SCOPES = ["", SUB, GROUP, f"{GROUP}{VAULTS}/web-0", f"{GROUP}{VAULTS}/web-0/secrets/db"]
READER = "acdd72a7-3385-48ef-bd42-f606fba81ae7"


class Counting(Posting):
    cluster_settings = STEADY_LEADER

    def start(self, n):
        Path(f"n{n}.reads").write_bytes(bytes(8))
        asan = os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
        with mock.patch.dict(os.environ, LD_PRELOAD=COUNTER, READS_FILE=f"n{n}.reads",
                             ASAN_OPTIONS=asan):
            super().start(n)

    def log_in(self, service, n):
        """Returns a connection to the resource manager for a service principal."""
        login = Https("login", self.ports[n]["https"], None).connection
        form = {"grant_type": "client_credentials", "client_id": service["appId"],
                "client_secret": service["password"],
                "scope": f"https://management.{DOMAIN}/.default"}
        login.request("POST", "/adfs/oauth2/token", urllib.parse.urlencode(form),
                      {"Content-Type": "application/x-www-form-urlencoded"})
        arm = self.management(n)
        arm.headers["Authorization"] = "Bearer " + json.load(login.getresponse())["access_token"]
        return arm


def reads():
    return sum(int.from_bytes(Path(f"n{n}.reads").read_bytes(), sys.byteorder) for n in NODES)


def cost(call):
    """Returns the lowest of three counts, because background tasks read too."""
    counts = []
    for _ in range(3):
        before = reads()
        call()
        counts.append(reads() - before)
    return min(counts)


def assign(arm, scope, principal):
    arm.ask("PUT", f"{scope}{ASSIGNMENTS}/{uuid.uuid4()}?api-version=2022-04-01",
            {"properties": {"principalId": principal["id"], "roleDefinitionId": READER}})


def add_teams(cluster, numbers, url):
    principal = cluster.kluis(f"principal create --name teams-{numbers[0]}")

    def add(i):
        arm = cluster.management(1)
        arm.ask("PUT", f"{SUB}/resourceGroups/team-{i}", {"location": "west"})
        assign(arm, f"{SUB}/resourceGroups/team-{i}", principal)
        cluster.kluis(f"vault create --name team-{i} -g team-{i}")
        cluster.add_hook(f"team-{i}", "other", url)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add, numbers))


def calls_of(arm, reader):
    """Returns the measured calls by name. Each also checks its answer."""
    def create_and_delete():
        assert arm.send("PUT", f"{SUB}/resourceGroups/new", {"location": "west"})[0] == 201
        arm.ask("DELETE", f"{SUB}/resourceGroups/new")

    def names(path, expected):
        found = [item["name"] for item in arm.list(path)]
        assert found == expected, (path, found)

    def scopes(scope, condition, expected):
        query = "&$filter=" + urllib.parse.quote(condition) if condition else ""
        rows = arm.list(f"{scope.upper()}{ASSIGNMENTS}?api-version=2022-04-01{query}")
        found = sorted(row["properties"]["scope"].rstrip("/") for row in rows
                       if row["properties"]["roleDefinitionId"].endswith(READER))
        assert found == expected, (scope, condition, found)

    return {
        "create and delete a group": create_and_delete,
        "get an implied group": lambda: arm.ask("GET", GROUP.lower()),
        "vaults of a group": lambda: names(f"{GROUP}{VAULTS}?$top=2", ["web-0", "web-1", "web-2"]),
        "groups of a subscription": lambda: names(f"{OTHER_SUB}/resourceGroups", ["Web"]),
        "assignments of a subscription": lambda: scopes(OTHER_SUB, "", [""]),
        "assignments of a group": lambda: scopes(GROUP, "", SCOPES),
        "assignments of a vault": lambda: scopes(SCOPES[3], "", SCOPES),
        "assignments of a secret": lambda: scopes(SCOPES[4], "", SCOPES),
        "assignments atScope()": lambda: scopes(SUB, "atScope()", SCOPES[:2]),
        "assignments of a principal":
            lambda: scopes("", f"principalId eq '{reader['id']}'", SCOPES),
    }


def deliver_event(vault, receiver):
    arrived = threading.Event()
    receiver.answer = lambda hook, event: arrived.set() or (200, {})
    vault.ask("PUT", "/secrets/db", {"value": "x"})
    until("the event", lambda: arrived.wait(1))


def costs_do_not_grow(cluster, calls, url, n):
    add_teams(cluster, range(n), url)
    small = {name: cost(call) for name, call in calls.items()}
    add_teams(cluster, range(n, 10 * n), url)
    active = 'kluis_webhooks{state="active"}'
    until("the leader to know all webhooks", lambda: cluster.metric(active) == 10 * n + 1)
    grown = []
    for name, call in calls.items():
        for _ in range(20):
            if (large := cost(call)) < small[name] + 6 * n:
                break
        else:
            grown.append(name)
        print(f"{name:32}{small[name]:7}{large:7}", flush=True)
    assert reads() and not grown, grown


def deployments_are_shared(cluster, busy, quiet):
    def deploy(arm, count):
        secret = {"type": "Microsoft.KeyVault/vaults/secrets", "apiVersion": "2023-07-01",
                  "name": "[concat('web-1/s', copyIndex())]", "copy": {"name": "c", "count": count},
                  "properties": {"value": str(uuid.uuid4())}}
        template = {"$schema": "x", "contentVersion": "1", "resources": [secret]}
        return arm.send("PUT", f"{GROUP}/providers/Microsoft.Resources/deployments/d",
                        {"properties": {"template": template}})

    def fill(arm):
        for attempt in itertools.takewhile(lambda _: not full.is_set(), range(1, 17)):
            if deploy(arm, 50 * attempt)[0] == 429:
                full.set()

    full = threading.Event()
    with ThreadPoolExecutor(5) as pool:
        fillers = pool.map(fill, [cluster.log_in(busy, 1) for _ in range(5)])
        until("a refused deployment", lambda: full.wait(1))
        status, answer = deploy(quiet, 1)
        list(fillers)
    assert status == 200, answer


def main():
    receiver = Receiver().serve()
    with Counting(*sys.argv[1:3], receiver.url) as cluster:
        cluster.create()
        cluster.add_vault("app")
        cluster.add_hook("app", "hook", receiver.url)
        owner, busy, reader = (cluster.kluis(f"principal create --name p{i}") for i in range(3))
        for service in owner, busy:
            cluster.kluis("role assignment create --role Owner --scope / --assignee", service["id"])
        for i in range(3):
            cluster.kluis(f"vault create --name web-{i} -g Web")
        arm, vault = cluster.log_in(owner, 1), cluster.vault("app", 1)
        arm.ask("PUT", f"{OTHER_SUB}/resourceGroups/Web", {"location": "west"})
        for scope in SCOPES:
            assign(arm, scope, reader)
        calls = {**calls_of(arm, reader), "one event": lambda: deliver_event(vault, receiver)}
        costs_do_not_grow(cluster, calls, receiver.url, int(sys.argv[4]) if sys.argv[4:] else 5)
        deployments_are_shared(cluster, busy, arm)
        cluster.restart(3)  # This node builds its index from the store.
        cluster.lead(3)
        for call in calls.values():
            call()


if __name__ == "__main__":
    main()

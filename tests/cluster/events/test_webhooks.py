"""test_webhooks.py KLUISD KLUIS: checks the requests of webhooks, their backlog and their refusals on
three real nodes. tests/applications/test_webhooks.py adds failovers, moves and restores."""
import sys
from datetime import datetime
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from three_nodes import DOMAIN, NODES, SUBSCRIPTION, until  # noqa: E402
from events.webhook_parts import CONFLICT, DENIED, INVALID, NOT_FOUND, SECRET, UNAVAILABLE, Posting, Receiver  # noqa: E402


def refuses_bad_input(cluster, receiver):
    create = "webhook create --vault-name app --name bad --url"
    cluster.refused(INVALID, "webhook_destinations", create, receiver.url.replace("http:", "https:"))
    cluster.refused(INVALID, "no user name", create, receiver.url.replace("//", "//user@"))
    Path("short").write_text("short")
    cluster.refused(INVALID, "32 to 256", create, receiver.url, "--secret-file", "short")
    valid = Path("ca/ca.crt").read_text()
    damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
    secure = create, receiver.url.replace("http:", "https:"), "--destination-ca", "destination.crt"
    for content in "no certificate", damaged, valid + damaged, valid[:200], "# " + valid:
        Path("destination.crt").write_text(content)
        cluster.refused(INVALID, "ca: the destination's CA holds no certificate", *secure)
    Path("destination.crt").write_text(f"# A comment\n{valid}{valid}")
    cluster.refused(INVALID, "webhook_destinations", *secure)  # The CA has passed its check.
    cluster.refused(NOT_FOUND, "no webhook", "webhook test --vault-name app --name bad")


def obeys_access_policies(cluster):
    principal = cluster.kluis("principal create --name shop")
    login = {"KLUIS_CLIENT_ID": principal["appId"], "KLUIS_CLIENT_SECRET": principal["password"]}
    service = {name: value for name, value in {**cluster.env, **login}.items() if name != "KLUIS_TOKEN_FILE"}
    cluster.kluis("role assignment create --role Contributor --scope / --assignee", principal["appId"])
    policy = f"vault set-policy --name app --spn {principal['appId']}"
    cluster.kluis(policy, "--secret-permissions", "list", "--key-permissions", "list")
    cluster.refused(DENIED, "certificates/list", "webhook list --vault-name app", KLUIS_TOKEN_FILE="", **login)
    cluster.kluis(policy, "--certificate-permissions", "list")
    assert cluster.kluis("webhook list --vault-name app", env=service) == []


def posts_event_grid_events(cluster, receiver, vault):
    vault.ask("PUT", "/secrets/earlier", {"value": "x"})
    cluster.add_hook("app", "hook", receiver.url + "/in?code=query-credential")
    until("the audit record", lambda: any(f'"url":"{receiver.url}/in"' in path.read_text()
                                          for path in Path().glob("data-*/audit.log")))
    cluster.refused(CONFLICT, "delete it first", "webhook create --vault-name app --name HOOK --url", receiver.url)
    version = vault.ask("PUT", "/secrets/db", {"value": "plain-value", "attributes": {"exp": 4102444800}})["id"][-32:]
    request = until("the event", lambda: receiver.requests)[0]
    event = dict(request["event"])
    assert request["status"] == 200 and request["path"] == "/in?code=query-credential", request
    assert request["headers"]["aeg-event-type"] == "Notification" and len(event.pop("id")) == 36
    datetime.strptime(event.pop("eventTime"), "%Y-%m-%dT%H:%M:%S.%fZ")
    topic = event.pop("topic")
    assert topic.startswith(f"/subscriptions/{SUBSCRIPTION}/resourceGroups/"), topic
    assert topic.endswith("/providers/Microsoft.KeyVault/vaults/app"), topic
    assert event["data"].pop("Id") in [f"https://app.vault.{DOMAIN}:{cluster.ports[n]['https']}/secrets/db/{version}"
                                       for n in NODES], request
    assert event == {"subject": "db", "eventType": "Microsoft.KeyVault.SecretNewVersionCreated",
                     "data": {"VaultName": "app", "ObjectType": "Secret", "ObjectName": "db", "Version": version,
                              "NBF": None, "EXP": 4102444800},
                     "dataVersion": "1", "metadataVersion": "1"}, event


def keeps_a_backlog_behind_a_redirect(cluster, receiver, vault):
    receiver.answer = lambda hook, event: (307, {"Location": receiver.url + "/elsewhere"})
    for name in "abc":
        vault.ask("PUT", f"/secrets/{name}", {"value": "x"})
    until("the metrics", lambda: cluster.metric('kluis_webhooks{state="failing"}') == 1)
    hook = until("the error", lambda: (row := cluster.hook("app", "hook"))["error"] and row)
    assert (hook["state"], hook["backlog"], hook["url"]) == ("failing", 3, receiver.url + "/in"), hook
    assert "redirect" in hook["error"], hook
    until("the problem", lambda: "app/hook" in cluster.problem("webhooks_failing"))
    until("the metrics", lambda: cluster.metric("kluis_webhook_backlog_events") >= 1)
    cluster.refused(UNAVAILABLE, "redirect", "webhook test --vault-name app --name hook")
    receiver.answer = lambda hook, event: (200, {})
    assert cluster.kluis("webhook test --vault-name app --name hook")["httpStatus"] == 200
    until("the backlog", lambda: "c" in receiver.subjects("hook"))
    assert list(dict.fromkeys(receiver.subjects("hook"))) == ["db", "a", "b", "c"]  # An election may cause repeats.
    until("the metrics", lambda: cluster.metric("kluis_webhook_backlog_events") == 0 and not cluster.problem("webhooks_failing"))
    assert not [r for r in receiver.requests if "elsewhere" in r["path"]]


def skips_disabling_and_enabling(cluster, receiver, vault):
    for enabled in False, True:
        vault.ask("PATCH", "/secrets/db/", {"attributes": {"enabled": enabled}})
    types = [event["type"] for event in cluster.kluis("events --vault-name app")[-2:]]
    assert types == ["Kluis.SecretVersionDisabled", "Kluis.SecretVersionEnabled"], types
    until("the cursor to pass them", lambda: cluster.hook("app", "hook")["backlog"] == 0)
    vault.ask("PUT", "/secrets/d", {"value": "x"})
    until("the next event", lambda: "d" in receiver.subjects("hook"))
    assert not [r for r in receiver.requests if r["event"]["eventType"] in types]


def stores_no_credential_in_the_clear():
    for path in [*Path().glob("data-*/**/*"), *Path().glob("n?.log")]:
        try:
            content = path.read_bytes()
        except (FileNotFoundError, IsADirectoryError):
            continue
        assert SECRET.encode() not in content and b"query-credential" not in content, path


def main():
    receiver = Receiver().serve()
    with Posting(*sys.argv[1:3], receiver.url) as cluster:
        cluster.create()
        cluster.add_vault("app")
        vault = cluster.vault("app", 1)
        refuses_bad_input(cluster, receiver)
        obeys_access_policies(cluster)
        posts_event_grid_events(cluster, receiver, vault)
        keeps_a_backlog_behind_a_redirect(cluster, receiver, vault)
        skips_disabling_and_enabling(cluster, receiver, vault)
        stores_no_credential_in_the_clear()
        cluster.kluis("webhook delete --vault-name app --name hook")
        assert cluster.kluis("webhook list --vault-name app") == []
        until("the leader to forget the webhook", lambda: cluster.metric('kluis_webhooks{state="active"}') == 0)


main()

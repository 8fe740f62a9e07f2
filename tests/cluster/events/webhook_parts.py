"""A receiver of webhooks, and a cluster that may post to it."""
import hashlib
import hmac
import http.server
import json
import re
import signal
import ssl
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

from three_nodes import NODES, Cluster, free_ports, until

SECRET = "the-key-that-signs-the-events-of-these-tests"
NOT_FOUND, CONFLICT, DENIED, UNAVAILABLE, INVALID = 3, 4, 5, 6, 7


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        receiver, hook = self.server, self.headers["aeg-subscription-name"]
        body = self.rfile.read(int(self.headers["Content-Length"]))
        stamp, mac = re.fullmatch(r"t=(\d+),v1=([0-9a-f]{64})", self.headers["Kluis-Signature"]).groups()
        key = receiver.secrets.get(hook, SECRET).encode()
        signed = mac == hmac.new(key, f"{stamp}.".encode() + body, hashlib.sha256).hexdigest()
        (event,) = json.loads(body)
        status, headers = receiver.answer(hook, event) if signed and abs(time.time() - int(stamp)) < 300 else (401, {})
        receiver.requests.append({"hook": hook, "event": event, "status": status, "path": self.path, "body": body,
                                  "headers": self.headers, "time": time.monotonic()})
        self.send_response(status)
        for name, value in {"Content-Length": "0", **headers}.items():
            self.send_header(name, value)
        self.end_headers()

    def log_message(self, *_):
        pass


class Receiver(http.server.ThreadingHTTPServer):
    """Verifies and records requests. `answer` returns the status and the headers of the response."""
    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests, self.secrets = [], {}
        self.answer = lambda hook, event: (200, {})
        self.url = f"http://127.0.0.1:{self.server_port}"

    def serve(self, certificate=None, key=None):
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate, key)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def handle_error(self, request, client_address):
        """Ignores the connections of killed nodes. A request that fails here is missing from `requests`."""

    def accepted(self, hook):
        return [r["event"] for r in list(self.requests) if r["hook"] == hook and r["status"] == 200]

    def subjects(self, hook):
        return [event["subject"] for event in self.accepted(hook) if event["eventType"] != "Kluis.WebhookTest"]


class Posting(Cluster):
    """Three nodes with an allow-list and with metrics."""

    def __init__(self, kluisd, kluis, destinations):
        super().__init__(kluisd, kluis)
        self.destinations = destinations
        self.metrics = dict(zip(NODES, free_ports(len(NODES))))

    def configuration(self, n, token_sha256):
        return super().configuration(n, token_sha256).replace(
            "[this]\n", f"[this]\nwebhook_destinations = {self.destinations}\n"
                        f"listen_metrics = 127.0.0.1:{self.metrics[n]}\n")

    def create(self):
        Path("secret").write_bytes(SECRET.encode() + b"\r\n")
        super().create()

    def add_vault(self, name):
        self.kluis(f"vault create --name {name}")
        until("the feature level", lambda: self.succeeds(f"webhook list --vault-name {name}"))

    def add_hook(self, vault, name, url, *words):
        return self.kluis(f"webhook create --vault-name {vault} --name {name} --secret-file secret --url", url, *words)

    def hook(self, vault, name):
        return next(row for row in self.kluis(f"webhook list --vault-name {vault}") if row["name"] == name)

    def refused(self, code, text, command, *words, **env):
        done = subprocess.run([self.kluis_path, *command.split(), *words], stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, env=dict(self.env, **env))
        assert done.returncode == code and text in done.stderr, f"{command}: {done.returncode} {done.stderr}"

    def allow(self, destinations):
        """Replaces the allow-list, and waits until the running nodes have reloaded it."""
        for n in NODES:
            path, log = Path(f"n{n}.conf"), Path(f"n{n}.log")
            path.write_text(re.sub("(?m)^(webhook_destinations =).*", rf"\1 {destinations}", path.read_text()))
            if n in self.processes:
                before = log.read_text().count("reloaded")
                self.processes[n].send_signal(signal.SIGHUP)
                until("the reload", lambda: log.read_text().count("reloaded") > before)

    def metric(self, name):
        """Returns the sum of a metric over the running nodes."""
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        total = 0
        for n in self.processes:
            with direct.open(f"http://127.0.0.1:{self.metrics[n]}/metrics") as response:
                total += float(re.search(rf"(?m)^{re.escape(name)} (\S+)", response.read().decode())[1])
        return total

"""Drives Chromium over its DevTools pipe with real clicks and key presses. Controls are found by their visible names."""
import base64
import json
import os
import select
import subprocess
from pathlib import Path

from nodes import PATIENCE_S, run, until

# Chromium's own resolver (AsyncDns) takes only a name's first address from /etc/hosts; so does glibc without RESOLV_MULTI.
FLAGS = """--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking --disable-component-update
    --disable-sync --disable-dev-shm-usage --no-proxy-server --hide-scrollbars --enable-automation --password-store=basic
    --disable-features=AsyncDns --remote-debugging-pipe --user-data-dir=profile""".split()
KEYS = {"Tab": 9, "Enter": 13, "Escape": 27, " ": 32}
NEED_NAMES = {"button", "link", "textbox", "searchbox", "combobox", "checkbox", "spinbutton", "dialog", "table", "navigation"}


class Browser:
    def __init__(self, ca_file, pictures):
        self.pictures = Path(pictures)
        self.session = self.width = None
        self.number = 0
        self.unread = b""
        self.requests = []  # (method, url)
        self.complaints = []  # JavaScript exceptions and Content-Security-Policy violations
        os.makedirs(".pki/nssdb")
        run("certutil", "-d", "sql:.pki/nssdb", "-N", "--empty-password")
        run("certutil", "-d", "sql:.pki/nssdb", "-A", "-t", "C,,", "-n", "kluis", "-i", ca_file)
        flags = FLAGS + (["--no-sandbox"] if os.geteuid() == 0 else [])
        self.process = subprocess.Popen(
            ["sh", "-c", 'exec chromium "$@" 3<&0 4>&1 </dev/null >chromium.log 2>&1', "sh", *flags, "about:blank"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=os.environ | {"RESOLV_MULTI": "on"})
        self.send("Browser.setDownloadBehavior", behavior="allow", downloadPath=os.getcwd())
        target = self.send("Target.createTarget", url="about:blank")
        self.session = self.send("Target.attachToTarget", flatten=True, **target)["sessionId"]
        for domain in "Page", "Runtime", "Log", "Network":
            self.send(f"{domain}.enable")
        self.send("Emulation.setFocusEmulationEnabled", enabled=True)
        self.send("Emulation.setTimezoneOverride", timezoneId="Europe/Amsterdam")
        self.send("Page.addScriptToEvaluateOnNewDocument", source=Path(__file__).with_name("probe.js").read_text())

    # ---- the protocol

    def receive(self):
        while b"\0" not in self.unread:
            assert select.select([self.process.stdout], [], [], PATIENCE_S)[0], "Chromium does not answer"
            more = os.read(self.process.stdout.fileno(), 1 << 20)
            assert more, f"Chromium has ended: {Path('chromium.log').read_text()[-2000:]}"
            self.unread += more
        text, self.unread = self.unread.split(b"\0", 1)
        return json.loads(text)

    def send(self, method, **params):
        self.number += 1
        call = {"id": self.number, "method": method, "params": params} | ({"sessionId": self.session} if self.session else {})
        self.process.stdin.write(json.dumps(call).encode() + b"\0")
        self.process.stdin.flush()
        while (message := self.receive()).get("id") != self.number:
            self.note(message.get("method"), message.get("params"))
        assert "error" not in message, f"{method}: {message['error']}"
        return message["result"]

    def note(self, event, params):
        if event == "Network.requestWillBeSent":
            self.requests.append((params["request"]["method"], params["request"]["url"]))
        elif event == "Runtime.exceptionThrown" or event == "Log.entryAdded" and params["entry"]["source"] == "security":
            self.complaints.append(params)

    def evaluate(self, expression, by_value=True):
        answer = self.send("Runtime.evaluate", expression=expression, returnByValue=by_value, awaitPromise=True)
        assert "exceptionDetails" not in answer, answer["result"]
        return answer["result"].get("value" if by_value else "objectId")

    def probe(self, function, *arguments, by_value=True):
        return self.evaluate(f"probe.pause().then(() => probe.{function}(...{json.dumps(arguments)}))", by_value)

    # ---- user actions

    def open(self, url):
        answer = self.send("Page.navigate", url=url)
        assert "errorText" not in answer, answer
        while self.receive().get("method") != "Page.loadEventFired":
            pass

    def resize(self, width, height=800):
        self.width = width
        self.send("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)

    def click(self, *names):
        for name in names:
            self.click_at(until(f"a control '{name}'", lambda: self.probe("point", name)))

    def click_at(self, point, clicks=1):
        for event in "mousePressed", "mouseReleased":
            self.send("Input.dispatchMouseEvent", type=event, button="left", clickCount=clicks, **point)

    def press(self, key):
        event = {"key": key, "windowsVirtualKeyCode": KEYS[key]}
        text = {"Enter": "\r", " ": " "}.get(key, "")
        self.send("Input.dispatchKeyEvent", type="keyDown", text=text, **event)
        self.send("Input.dispatchKeyEvent", type="keyUp", **event)

    def tab_to(self, name):
        until(f"Tab to reach '{name}'", lambda: self.probe("focused") == name or self.press("Tab"), 0)

    def type(self, text):
        self.send("Input.insertText", text=text)

    def fill(self, fields):
        for name, value in fields.items():
            kind = until(f"a field '{name}'", lambda: self.probe("enter", name, value))
            if kind == "file":
                self.send("DOM.setFileInputFiles", files=[os.path.abspath(value)], objectId=self.probe("find", name, by_value=False))
            elif kind == "typed":
                self.type(value)

    def click_and_leave(self, name, script):
        """Clicks and runs `script`, delaying the click's response until after the script but before the next page's responses."""
        self.text()
        self.evaluate("probe.held = []")
        self.click(name)
        until("the answer", lambda: self.evaluate("probe.held.length"))
        self.evaluate(script)
        until("the page to be left", lambda: self.evaluate("!!document.querySelector('[inert], .login')"))
        self.evaluate("probe.held[0](); new Promise((resolve) => setTimeout(resolve, 200))")
        self.evaluate("probe.held.forEach((go) => go()); probe.held = null")
        self.text()

    # ---- reading the page

    def text(self):
        return until("the page to rest", lambda: self.probe("text"))

    def sees(self, *texts):
        for text in texts:
            until(f"the text '{text}'", lambda: text in self.text())

    def rows(self):
        self.text()
        return self.probe("rows")

    def holds(self, text):
        self.text()
        return text in self.evaluate("document.documentElement.outerHTML")

    def photograph(self, name):
        picture = self.send("Page.captureScreenshot", optimizeForSpeed=True)
        (self.pictures / f"{self.width}-{name}.png").write_bytes(base64.b64decode(picture["data"]))

    def look(self, name):
        """Takes screenshots and checks the page's width, its contrast and its labels for screen readers."""
        self.text()
        for node in self.send("Accessibility.getFullAXTree")["nodes"]:
            assert node["ignored"] or node["role"]["value"] not in NEED_NAMES or node["name"]["value"], f"no name: {node}"
        for scheme in "dark", "light":
            self.send("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
            self.photograph(f"{name}-{scheme}")
            flaws = self.probe("flaws")
            assert not flaws, f"{name}, {scheme}: {flaws}"

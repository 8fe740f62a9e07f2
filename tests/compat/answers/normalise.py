"""Replaces what differs between two runs of one build. Everything else stays byte for byte.

- An id becomes the member and the step that first showed it, so an answer with a wrong version still differs.
- A time keeps its form and its distance from now in days. Durations and positions in the Raft log are dropped.
- The feature level is dropped, because each build starts its cluster at its own newest one.
- An access token becomes its header and claims. Other random bytes become a placeholder.
- A list that the server orders by random ids is sorted.
"""
import base64
import datetime
import json
import re

DAY_S = 86400
UUID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
ID = re.compile(rf"{UUID}|[0-9a-f]{{24,}}|(?<=-request-)[0-9a-f]{{8}}\b|kluis-operator[.\w]+")
EVENT_POSITION = re.compile(r"\b[0-9a-f]{12}-\d+-")
SERIAL = re.compile(r"\b[0-9A-F]{28,}\b")
JWT = re.compile(r"(eyJ[\w-]+)\.(eyJ[\w-]+)\.[\w-]+")
PEM = re.compile(r"(-----BEGIN [A-Z ]+-----)[^-]+")
BASE64 = re.compile(r"[\w+/~-]{40,}=*")
PORT = re.compile(r'(127\.0\.0\.1:|\.test:| port |"port":)(\d+)')
DATE = re.compile(r"(\d{4}-\d\d-\d\d)([T ])(\d\d:\d\d(?::\d\d)?)(\.\d+)?")
UNIX_TIME = re.compile(r"\b(\d{10})(\d{3})?\b")
RANDOM_MEMBERS = "iv tag x5t x509Thumbprint customKeyIdentifier hint user_code".split()
MEASURED_MEMBERS = "duration duration_us durationMs durationUs index record expires_in ext_expires_in".split()
MEMBER = re.compile(rf'("(?:{"|".join(RANDOM_MEMBERS + MEASURED_MEMBERS)})": ?)(?:(")[^"]+"|[\d.]+)')
# The size of a vault is an estimate, which depends on random lengths.
SIZE = re.compile(r'("sizeBytes": ?|"size_bytes":|SizeBytes +|sizeBytes: +)\d+')
LEVEL = re.compile(r'("(?:level|before)": ?|"level )\d+')
# The length of these fields of RPC messages depends on their random content.
VARYING_LENGTH = {"der", "csr", "blob", "part", "parts", "cursor", "head", "keyring", "file"}


def compact(value):
    return json.dumps(value, separators=(",", ":"))


def printable(value, name=""):
    """Converts an RPC message for JSON. Only bytes that a scenario has chosen keep their content."""
    if isinstance(value, dict):
        return {key: printable(member, key) for key, member in value.items()}
    if isinstance(value, list):
        return [printable(item, name) for item in value]
    if not isinstance(value, bytes):
        return value
    if value.startswith((b"plain", b"-----BEGIN")):
        return value.decode(errors="surrogateescape")
    return "<bytes>" if name in VARYING_LENGTH else f"<{len(value)} bytes>"


def sort_lists(value):
    if isinstance(value, dict):
        return {key: sort_lists(member) for key, member in value.items()}
    if isinstance(value, list) and value and isinstance(value[0], dict):
        return sorted(value, key=compact)
    return value


def unordered(text):
    """Sorts the outermost lists of objects in a JSON text, or else the lines."""
    try:
        return compact(sort_lists(json.loads(text)))
    except ValueError:
        return "\n".join(sorted(text.split("\n")))


class Normaliser:
    def __init__(self, began, ports, fixed_ids):
        self.began, self.ports = began, ports
        self.ids = {known: known for known in fixed_ids}

    def id(self, match, step):
        if match[0] not in self.ids:
            member = re.search(r'"(\w+)": ?"$', match.string[max(0, match.start() - 30):match.start()])
            self.ids[match[0]] = f"<{member[1] if member else 'id'} of step {step}>"
        return self.ids[match[0]]

    def days_ahead(self, seconds):
        """Returns None for a time that does not derive from the time of this run."""
        days = round((seconds - self.began) / DAY_S)
        return days if days < 10000 and abs(seconds - self.began - days * DAY_S) < 7200 else None

    def date(self, match):
        days = self.days_ahead(datetime.datetime.fromisoformat(f"{match[1]}T{match[3]}+00:00").timestamp())
        return match[0] if days is None else f"<day {days} as {re.sub('[0-9]', 'n', match[0])}>"

    def unix_time(self, match):
        """Moves the time to a fixed day, so that it stays a number."""
        days = self.days_ahead(int(match[1]))
        return match[0] if days is None else f"{9000000000 + days}{'000' if match[2] else ''}"

    def __call__(self, text, step):
        text = JWT.sub(lambda m: " ".join(base64.urlsafe_b64decode(part + "==").decode() for part in m.groups()), text)
        text = SIZE.sub(r"\g<1>0", text)
        text = LEVEL.sub(r"\g<1>0", text)
        text = PEM.sub(r"\1<random>", text)
        text = MEMBER.sub(r"\1\g<2>0\2", text)
        text = ID.sub(lambda m: self.id(m, step), text)
        # Paths and long names have few capitals.
        text = BASE64.sub(lambda m: "<random>" if len(re.findall("[A-Z0-9]", m[0])) > len(m[0]) / 6
                          and not ID.search(m[0]) else m[0], text)
        text = EVENT_POSITION.sub("<log position>-", text)
        text = SERIAL.sub(lambda m: self.id(m, step), text)
        text = UNIX_TIME.sub(self.unix_time, DATE.sub(self.date, text))
        return PORT.sub(lambda m: f"{m[1]}<{self.ports.get(m[2], 'port')}>", text)

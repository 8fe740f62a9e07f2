"""Speaks the RPC protocol without libkluis, so that a scenario can send any bytes and see the whole reply.

A message is a dict. Strings use "surrogateescape", so "\\udcff" is the invalid byte 0xff.
"""
import collections
import io
import re
import socket
import ssl
import struct

Field = collections.namedtuple("Field", "repeated type name number")
FRAME_HEAD = struct.Struct(">IBBHI")  # See common/formats/frame.h.
REQUEST, REPLY, PING, PONG = 1, 2, 4, 5
FRAME_BODY = 65536


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def read_varint(stream):
    byte = stream.read(1)[0]
    return byte if byte < 128 else byte & 127 | read_varint(stream) << 7


class Schema:
    """The messages and methods of proto/rpc in a source tree."""

    def __init__(self, source):
        self.messages, self.methods = {}, {}
        text = re.sub("//.*", "", "".join(path.read_text() for path in sorted(source.glob("proto/rpc/*.proto"))))
        scopes = []
        for statement, end in re.findall(r"([^{};]*)([{};])", text):
            words = re.findall(r"\w+", statement)
            if end == "{":
                scopes.append(words[1])
                if words[0] == "message":
                    self.messages[words[1]] = {}
            elif end == "}":
                scopes.pop()
            elif words[0] == "rpc":
                self.methods[f"{scopes[-1]}/{words[1]}"] = words[2], words[4]
            elif scopes and scopes[-1] in self.messages and "=" in statement:
                self.messages[scopes[-1]][words[-2]] = Field(words[0] == "repeated", *words[-3:-1], int(words[-1]))

    def pack(self, kind, message):
        parts = []
        for name, values in message.items():
            field = self.messages[kind][name]
            for value in values if field.repeated else [values]:
                if isinstance(value, dict):
                    value = self.pack(field.type, value)
                elif isinstance(value, str):
                    value = value.encode(errors="surrogateescape")
                if isinstance(value, int):
                    parts += varint(field.number << 3), varint(value)
                else:
                    parts += varint(field.number << 3 | 2), varint(len(value)), value
        return b"".join(parts)

    def unpack(self, kind, data):
        """Returns the fields in the order of the wire. Like an older client, it ignores added fields."""
        fields = {field.number: field for field in self.messages[kind].values()}
        message, stream = {}, io.BytesIO(data)
        while stream.tell() < len(data):
            number, wire_type = divmod(read_varint(stream), 8)
            field = fields.get(number)
            value = read_varint(stream)
            if field is None:
                stream.read(value if wire_type == 2 else 0)
                continue
            if wire_type == 2:
                value = stream.read(value)
                if field.type in self.messages:
                    value = self.unpack(field.type, value)
                elif field.type != "bytes":
                    value = value.decode(errors="surrogateescape")
            message[field.name] = [*message.get(field.name, []), value] if field.repeated else value
        return message


class Channel:
    """One connection to a node's client port."""

    def __init__(self, port):
        plain = socket.create_connection(("127.0.0.1", port), 120)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = ssl.create_default_context(cafile="ca/ca.crt").wrap_socket(plain, server_hostname="127.0.0.1")
        self.input, self.stream = self.socket.makefile("rb"), 0

    def exchange(self, call):
        """Sends a packed Call and returns the packed Reply."""
        self.stream += 1
        for at in range(0, len(call), FRAME_BODY):
            body = call[at:at + FRAME_BODY]
            self.socket.sendall(FRAME_HEAD.pack(len(body), REQUEST, at + FRAME_BODY < len(call), 0, self.stream) + body)
        reply = b""
        while head := self.input.read(FRAME_HEAD.size):
            length, kind, more, _, stream = FRAME_HEAD.unpack(head)
            reply += self.input.read(length)
            if kind == PING:
                self.socket.sendall(FRAME_HEAD.pack(0, PONG, 0, 0, stream))
            elif kind == REPLY and not more:
                return reply
        raise ConnectionResetError("the node closed the connection")

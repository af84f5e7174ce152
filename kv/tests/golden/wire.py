"""As much of the client protocol as `make.py` needs. `kvctl` cannot write a key with a zero byte,
closes its sessions, and ends its transactions."""

import socket
import struct
import time
import zlib
from collections.abc import Sequence

HELLO, REQUEST, REPLY = 1, 3, 4
# Variants of `Request`, `Response` and `Stepped`.
STEP, STEPPED, GRANTED, DONE = 12, 21, 2, 4
# A client that speaks versions 1 to 4 of the protocol, and says nothing else of itself.
CLIENT = bytes([0, 1, 4, 0, 0, 0, 0, 0, 0, 0, 0])
HEAD = struct.Struct("<BBBBIQI")
SECONDS = 30


def number(n: int) -> bytes:
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + number(n >> 7)


def read_number(data: bytes) -> int:
    return data[0] if data[0] < 128 else data[0] & 127 | read_number(data[1:]) << 7


def string(data: bytes) -> bytes:
    return number(len(data)) + data


def put(key: bytes, value: bytes) -> bytes:
    return b"\0" + string(key) + string(value)


def append(key: bytes, value: bytes) -> bytes:
    return b"\1" + string(key) + string(value)


def delete(key: bytes) -> bytes:
    return b"\2" + string(key)


def create(key: bytes, value: bytes) -> bytes:
    """Compares with an absent key, and sets."""
    return b"\3" + string(key) + b"\0\1" + string(value)


def claim(key: bytes) -> bytes:
    """Asks for the lock of one key, with its value."""
    return b"\1" + string(key) + b"\1\0\0"


def frame(kind: int, body: bytes) -> bytes:
    rest = (1, 0, len(body), 1, SECONDS * 1000) if kind == REQUEST else (0, 0, len(body), 0, 0)
    head = HEAD.pack(0xF2, kind, *rest)
    return head + struct.pack("<II", zlib.crc32(head), zlib.crc32(body)) + body


def call(port: int, request: bytes) -> bytes:
    with socket.create_connection(("127.0.0.1", port), SECONDS) as to, to.makefile("rb") as answers:
        to.sendall(frame(HELLO, CLIENT) + frame(REQUEST, request))
        while head := answers.read(HEAD.size + 8):
            _, kind, _, _, length, _, _ = HEAD.unpack_from(head)
            body = answers.read(length)
            if kind == REPLY:
                return body
    raise ConnectionError("closed without a reply")


class Session:
    """A session on one shard. It is never closed."""

    def __init__(self, ports: Sequence[int], shard: int) -> None:
        self.ports, self.shard, self.seq = list(ports), shard, 0
        self.id = read_number(self.ask(b"\1" + number(shard), 1))

    def ask(self, request: bytes, variant: int) -> bytes:
        """Asks the servers in turn until one gives this kind of answer."""
        end = time.monotonic() + SECONDS
        last: object = None
        while time.monotonic() < end:
            try:
                last = answer = call(self.ports[0], request)
                if answer[0] == variant:
                    return answer[1:]
            except OSError as error:
                last = error
            self.ports.append(self.ports.pop(0))
            time.sleep(0.01)
        raise TimeoutError(f"shard {self.shard}: {last!r}")

    def write(self, *ops: bytes) -> None:
        self.seq += 1
        numbers = (self.shard, self.id, self.seq, self.seq - 1, len(ops))
        self.ask(b"\3" + b"".join(map(number, numbers)) + b"".join(ops), 3)

    def begin(self, key: bytes) -> bytes:
        """Begins a transaction that locks a key. Returns its id: home, version and secret."""
        secret, home = number(7), number(self.shard)
        granted = self.step(b"\2" + secret + claim(key), GRANTED)
        return home + number(read_number(granted[len(home) :])) + secret

    def lock(self, transaction: bytes, key: bytes) -> None:
        self.step(b"\3" + transaction + claim(key), GRANTED)

    def stage(self, transaction: bytes, key: bytes, value: bytes) -> None:
        """Locks a further key, and keeps a slice that sets it. From level 4 on."""
        self.step(b"\x0b" + transaction + claim(key), DONE)
        part = b"\1" + string(key) + b"\1" + string(value) + b"\0\0"
        self.step(b"\x0c" + transaction + b"\1" + number(self.shard) + part + b"\0\1", DONE)

    def commit(self, transaction: bytes, shards: Sequence[int]) -> None:
        """With no changes but those that are staged."""
        parts = b"".join(number(shard) + b"\0\0" for shard in shards)
        self.step(b"\4" + transaction + number(len(shards)) + parts, DONE)

    def step(self, step: bytes, expected: int) -> bytes:
        self.seq += 1
        numbers = (STEP, self.shard, self.id, self.seq, self.seq - 1)
        answer = self.ask(b"".join(map(number, numbers)) + step, STEPPED)
        assert answer[0] == expected, answer
        return answer[1:]

"""The cluster that `make.py` fills: three controllers, group 1 with three members, group 2 with
one. `kv/tests/process/golden.rs` starts the same servers at the same addresses."""

import binascii
import contextlib
import http.client
import itertools
import json
import os
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

SHARDS = 4
SIZES = {0: 3, 1: 3, 2: 1}
SERVERS = [(group, n) for group, size in SIZES.items() for n in range(1, size + 1)]
ENV = {name: text for name, text in os.environ.items() if not name.startswith(("KV_", "CTRLER_"))}


def until(what: str, holds: Callable[[], object]) -> None:
    end = time.monotonic() + 60
    while not holds():
        if time.monotonic() > end:
            raise TimeoutError(what)
        time.sleep(0.1)


def name_of(group: int, n: int) -> str:
    return f"kv-{group}-{n}" if group else f"ctrler-{n}"


def shard_of(key: bytes) -> int:
    tag, closed, _ = key.partition(b"{")[2].partition(b"}")
    return binascii.crc_hqx(tag if tag and closed else key, 0) % 16_384 * SHARDS // 16_384


def tagged(shard: int, name: str) -> bytes:
    keys = (b"{%d}%s" % (n, name.encode()) for n in itertools.count())
    return next(key for key in keys if shard_of(key) == shard)


class Relay:
    """Stands before a server, and lets only `left` more bytes of its answers pass."""

    def __init__(self, port: int, server: int) -> None:
        self.left, self.server = float("inf"), server
        self.listener = socket.create_server(("127.0.0.1", port))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            near, _ = self.listener.accept()
            try:
                far = socket.create_connection(("127.0.0.1", self.server))
            except OSError:
                near.close()
                continue
            for args in ((near, far, False), (far, near, True)):
                threading.Thread(target=self.copy, args=args, daemon=True).start()

    def copy(self, source: socket.socket, sink: socket.socket, counts: bool) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                self.left -= len(data) if counts else 0
                if self.left < 0:
                    break
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


class Cluster:
    def __init__(self, programs: Path, directory: Path, level: int) -> None:
        self.programs, self.directory, self.level = programs, directory, level
        self.base = 11_500 + 100 * level
        self.redis_port = self.base + 50
        self.running: dict[tuple[int, int], subprocess.Popen[bytes]] = {}
        self.relay = Relay(self.base + 21, self.listens(2, 1))

    def listens(self, group: int, n: int) -> int:
        return self.base + (31 if group == 2 else 10 * group + n)

    def ports(self) -> list[int]:
        """Of the members of both groups, past the relay."""
        return [self.listens(group, n) for group, n in SERVERS if group]

    def addresses(self, group: int) -> list[str]:
        return [f"127.0.0.1:{self.base + 10 * g + n}" for g, n in SERVERS if g == group]

    def start(self, group: int, n: int) -> None:
        name = name_of(group, n)
        peers = ",".join(f"{i}={at}" for i, at in enumerate(self.addresses(group), 1))
        line = [str(self.programs / ("kv" if group else "ctrler")), f"--id={n}", f"--peers={peers}"]
        line += [f"--data={name}", f"--listen=127.0.0.1:{self.listens(group, n)}"]
        if group:
            line += [f"--group={group}", "--ctrlers=" + ",".join(self.addresses(0))]
        else:
            line += [f"--shards={SHARDS}"]
        if (group, n) == (1, 1) and self.level >= 2:
            line += [f"--redis-proxy=127.0.0.1:{self.redis_port}"]
        if (group, n) == (2, 1) and self.level >= 3:
            line += [f"--redis-proxy=127.0.0.1:{self.redis_port + 1}"]
        if group and n == 1 and self.level >= 3:
            line += [f"--http=127.0.0.1:{self.base + 60 + group}"]
        with (self.directory / f"{name}.log").open("ab") as log:
            self.running[group, n] = subprocess.Popen(line, cwd=self.directory, stderr=log, env=ENV)

    def stop(self, group: int, n: int) -> None:
        """A clean stop flushes the state."""
        server = self.running.pop((group, n))
        server.terminate()
        assert server.wait() == 0

    def flush(self, group: int, n: int) -> None:
        self.stop(group, n)
        self.start(group, n)

    def kill(self) -> None:
        for server in self.running.values():
            server.kill()
        for server in self.running.values():
            server.wait()

    def kvctl(self, *args: object) -> subprocess.CompletedProcess[bytes]:
        line = [str(self.programs / "kvctl"), "--ctrlers=" + ",".join(self.addresses(0))]
        return subprocess.run([*line, *map(str, args)], capture_output=True, env=ENV, check=False)

    def output(self, *args: object) -> str:
        said = self.kvctl(*args)
        assert said.returncode == 0, said
        return (said.stdout or said.stderr).decode()

    def metric(self, group: int, name: str) -> float:
        """Of the first member of a group."""
        with contextlib.closing(
            http.client.HTTPConnection("127.0.0.1", self.base + 60 + group)
        ) as to:
            to.request("GET", "/metrics")
            lines = to.getresponse().read().decode().splitlines()
        [line] = [line for line in lines if line.startswith(f"holdfast_{name}")]
        return float(line.split()[-1])

    def order(self, *args: object) -> None:
        until(f"kvctl {args}", lambda: self.kvctl(*args).returncode == 0)

    def status(self) -> Any:
        return json.loads(self.kvctl("status", "--json").stdout)

    def settle(self) -> None:
        def settled() -> bool:
            status = self.status()
            newest = status["config"].get("num")
            return newest is not None and all(g["settled"] == newest for g in status["groups"])

        until("the shards settle", settled)

    def redis(self, *words: bytes | str | int) -> bytes:
        """The first line of the reply, which must not be an error."""
        parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        request = b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in parts)
        with socket.create_connection(("127.0.0.1", self.redis_port), 30) as to:
            to.sendall(request)
            with to.makefile("rb") as replies:
                reply = replies.readline().strip()
        assert reply[:1] in (b"+", b":", b"$"), reply
        return reply

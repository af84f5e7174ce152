"""Connections that are cheap enough to have thousands of, and the cluster that they load."""

import argparse
import resource
import signal
import socket
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent))
from up import Cluster

Word = bytes | str | int


class Error(str):
    """An error reply."""


def encode(*words: Word) -> bytes:
    parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


class Connection:
    """One to the proxy port of a member."""

    def __init__(self, cluster: Cluster, group: int = 1, member: int = 1) -> None:
        host, port = cluster.address(group, member, 2000).split(":")
        self.socket = socket.create_connection((host, int(port)), timeout=120)
        self.file = self.socket.makefile("rb")

    def read(self) -> object:
        line = self.file.readline()
        if not line:
            raise EOFError
        kind, rest = line[:1], line[1:-2]
        if kind == b"$":
            return None if rest == b"-1" else self.file.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return None if rest == b"-1" else [self.read() for _ in range(int(rest))]
        return int(rest) if kind == b":" else Error(rest.decode()) if kind == b"-" else rest.decode()

    def pipe(self, commands: Sequence[Sequence[Word]]) -> list[object]:
        self.socket.sendall(b"".join(encode(*command) for command in commands))
        return [self.read() for _ in commands]

    def ask(self, *words: Word) -> object:
        return self.pipe([words])[0]

    def must(self, commands: Sequence[Sequence[Word]]) -> None:
        """Ends the program if a command fails."""
        if errors := [reply for reply in self.pipe(commands) if isinstance(reply, Error)]:
            sys.exit(f"{commands[0][0]!r}: {errors[0]}")

    def close(self) -> None:
        self.file.close()
        self.socket.close()


def arguments(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kvctl", default="target/release/kvctl", type=Path)
    parser.add_argument("--port", default=18000, type=int, help="as of `kvctl up`")
    return parser


@contextmanager
def started(args: argparse.Namespace, groups: int, flags: Sequence[str] = ()) -> Iterator[Cluster]:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(args.kvctl.resolve(), args.port, directory, groups, flags=flags)
        try:
            yield cluster
        finally:
            cluster.stop()

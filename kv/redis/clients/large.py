"""What large commands cost on two groups of three, beside a Redis that syncs every write.

Prints a table for each size. Needs redis-server, and Linux for the figures of the processes.
"""

import argparse
import multiprocessing
import re
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from multiprocessing.sharedctypes import Synchronized
from pathlib import Path

from up import Cluster

SWEEP = "local all = redis.call('keys', ARGV[1]) for _, k in ipairs(all) do redis.call('del', k) end return #all"
# The tag {b} is in group 1, and {a} in group 2.
OTHER_KEYS = ("{b}other", "{a}other")


def encode(words: Iterable[object]) -> bytes:
    parts = [str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


def exchange(port: int, request: bytes) -> float:
    """Seconds until the last reply. No client library runs in that time."""
    with socket.create_connection(("127.0.0.1", port)) as connection:
        began, replies = time.perf_counter(), bytearray()
        threading.Thread(target=connection.sendall, args=(request + b"echo end\r\n",)).start()
        while not replies.endswith(b"$3\r\nend\r\n"):
            received = connection.recv(1 << 20)
            if not received:
                raise SystemExit(f"the connection ended after {replies[-200:]!r}")
            replies += received
        took = time.perf_counter() - began
    if error := re.search(rb"(?m)^-.*", replies):
        raise SystemExit(error[0].decode())
    return took


def cases(size: int) -> Iterator[tuple[str, bytes, bytes | None]]:
    """A name, the request, and the commands that build the same data if they are others."""

    def each(words: Callable[[int], tuple[object, ...]]) -> Iterator[object]:
        return (word for n in range(size) for word in words(n))

    def zadd(key: str) -> bytes:
        return encode(["zadd", key, *each(lambda n: (n * 7919 % size, f"member:{n}"))])

    def mset(prefix: str) -> bytes:
        return encode(["mset", *each(lambda n: (f"{prefix}:{n}", f"value:{n}"))])

    sets = b"".join(encode(["set", f"p:{n}", f"value:{n}"]) for n in range(size))
    yield "`SADD`", encode(["sadd", "{b}s", *each(lambda n: (f"member:{n}",))]), None
    yield "`ZADD`", zadd("{b}z"), None
    yield "`MSET`", mset("m"), None
    yield "`MULTI` of `SET`s", b"multi\r\n" + sets + b"exec\r\n", None
    yield "`ZUNIONSTORE`", encode(["zunionstore", "{b}u", 2, "{b}z", "{b}s"]), zadd("u")
    yield "`RENAME` to the other group", encode(["rename", "{b}u", "{a}u"]), zadd("r")
    yield "`ZREMRANGEBYSCORE` of half", encode(["zremrangebyscore", "{a}u", 0, size // 2]), zadd("h")
    yield "a script deletes by pattern", encode(["eval", SWEEP, 0, "m:*"]), mset("d")


def probe(port: int, longest: "Synchronized[float]") -> None:
    """Writes and reads another key of each group, and keeps the longest wait."""
    with socket.create_connection(("127.0.0.1", port)) as connection:
        while True:
            for line in (f"{verb} {key}\r\n" for key in OTHER_KEYS for verb in ("incr", "strlen")):
                began = time.perf_counter()
                connection.sendall(line.encode())
                connection.recv(100)
                longest.value = max(longest.value, time.perf_counter() - began)
            time.sleep(0.01)


def figures(cluster: Cluster, file: str, name: str) -> list[int]:
    texts = (Path(f"/proc/{pid}/{file}").read_text() for pid in cluster.pids.values())
    return [int(re.findall(rf"(?m)^{name}:\s*(\d+)", text)[0]) for text in texts]


def measure(cluster: Cluster, theirs: int, size: int) -> None:
    ours, longest = cluster.port + 2011, multiprocessing.Value("d", 0.0)
    prober = multiprocessing.Process(target=probe, args=(ours, longest), daemon=True)
    prober.start()
    print(f"\n| {size} | seconds | times Redis | MiB written per copy | other keys wait, ms | most memory, MiB |")
    print("|---|---|---|---|---|---|")
    for name, request, same in cases(size):
        redis = exchange(theirs, same or request)
        before, longest.value = sum(figures(cluster, "io", "write_bytes")), 0.0
        took = exchange(ours, request)
        time.sleep(1)
        written = (sum(figures(cluster, "io", "write_bytes")) - before) / 3 / 2**20
        memory = max(figures(cluster, "status", "VmHWM")) / 2**10
        row = f"{took:.2f} | {took / redis:.1f} | {written:.1f} | {1000 * longest.value:.0f} | {memory:.0f}"
        print(f"| {name} | {row} |", flush=True)
    prober.terminate()
    exchange(theirs, b"flushall\r\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kvctl", type=Path)
    parser.add_argument("sizes", type=int, nargs="*", default=[10_000, 100_000, 1_000_000])
    parser.add_argument("--port", type=int, default=4000)
    args = parser.parse_args()
    theirs = args.port + 100
    for size in args.sizes:
        with tempfile.TemporaryDirectory() as directory:
            flags = f"--bind 127.0.0.1 --port {theirs} --appendonly yes --appendfsync always --dir".split()
            redis = subprocess.Popen(["redis-server", *flags, directory, "--save", ""], stdout=subprocess.DEVNULL)
            try:
                cluster = Cluster(args.kvctl, args.port, directory, groups=2)
                try:
                    measure(cluster, theirs, size)
                finally:
                    cluster.stop()
            finally:
                redis.terminate()
                redis.wait()


if __name__ == "__main__":
    main()

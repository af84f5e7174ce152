"""Loads that need much memory, against two groups whose servers have little.

It prints the highest size of a server, the replies, and each failure. It exits with 1 if a server has passed its
`--memory` or has been killed. The pages of the program's file do not count, because the system can take them back.

It also exits with 1 if a command has got UNKNOWN, a client that reads has lost its connection, or a load has had no
success.
"""

import json
import os
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from connections import Cluster, Connection, Error, Word, arguments, encode, started

PAGE = b"x" * 500_000
DOCUMENT = json.dumps([{"id": n, "tags": [1, 2]} for n in range(30_000)])
BUILDS = "local t = {} for i = 1, 100000 do t[i] = 'v' .. i end return #t"
Commands = Callable[[int], list[list[Word]]]
# The number of clients, whether they read their replies, and what each sends again and again.
LOADS: dict[str, tuple[int, bool, Commands]] = {
    "copies": (300, True, lambda n: [["COPY", f"page:{n % 100}", f"copy:{n}", "REPLACE"]]),
    "writes": (200, True, lambda n: [["SET", f"written:{n}", PAGE]]),
    "reads": (200, True, lambda n: [["MGET", *(f"page:{(n + k) % 100}" for k in range(4))]]),
    "swaps": (100, True, lambda n: [["GETSET", f"page:{n}", PAGE]]),
    "listings": (100, True, lambda n: [["KEYS", "user:*"]]),
    "unions": (100, True, lambda n: [["SUNIONSTORE", f"union:{n}", "set:0", "set:1"]]),
    "documents": (50, True, lambda n: [["JSON.NUMINCRBY", f"document:{n}", "$[0].id", 1]]),
    "heaps": (50, True, lambda n: [["EVAL", BUILDS, 1, f"key:{n}"]]),
    "searches": (100, True, lambda n: [["FT.SEARCH", "users", "*", "SORTBY", "age", "LIMIT", 0, 10_000]]),
    "unread reads": (100, False, lambda n: [["GET", f"page:{n}"]] * 20),
    "unread pipelines": (100, False, lambda n: [["GETRANGE", f"page:{n}", 0, 15_000]] * 1000),
    "unread scripts": (200, False, lambda n: [["EVAL", "return string.rep('x', 1000000)", 1, f"key:{n}"]] * 10),
    "unread messages": (40, False, lambda n: [["SUBSCRIBE", f"room:{n}"]]),
    "messages": (1, True, lambda n: [["PUBLISH", f"room:{k}", PAGE[:100_000]] for k in range(40)]),
    "blocked": (400, False, lambda n: [["BRPOP", "empty", 0]]),
}


def fill(cluster: Cluster) -> None:
    link = Connection(cluster)
    for n in range(100):
        link.must([["SET", f"page:{n}", PAGE]])
    for n in range(50):
        link.must([["JSON.SET", f"document:{n}", "$", DOCUMENT]])
    link.must([["SADD", f"set:{n}", *(f"member:{n}:{k}" for k in range(20_000))] for n in (0, 1)])
    link.must([["FT.CREATE", "users", "PREFIX", 1, "user:", "SCHEMA", "age", "NUMERIC", "SORTABLE"]])
    for first in range(0, 50_000, 1000):
        link.must([["HSET", f"user:{n:040}", "age", n] for n in range(first, first + 1000)])


def client(link: Connection, request: list[list[Word]], reads: bool, end: float, said: Counter[str]) -> None:
    try:
        while reads and time.monotonic() < end:
            said.update(reply.split()[0] if isinstance(reply, Error) else "done" for reply in link.pipe(request))
        if not reads:
            link.socket.sendall(b"".join(encode(*command) for command in request))
            time.sleep(max(0, end - time.monotonic()))
    except (OSError, EOFError):
        said["disconnected"] += 1
    link.close()


def size(pid: int, field: str) -> int:
    """A size of a process in MiB."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.split(f"{field}:")[1].split()[0]) >> 10


def run(cluster: Cluster, names: list[str], seconds: float, mib: int) -> bool:
    for pid in cluster.pids.values():
        Path(f"/proc/{pid}/clear_refs").write_text("5")
    files = {pid: size(pid, "RssFile") for pid in cluster.pids.values()}
    said: dict[str, Counter[str]] = {name: Counter() for name in names}
    links = [(name, n, Connection(cluster)) for name in names for n in range(LOADS[name][0])]
    end = time.monotonic() + seconds
    threads = [
        threading.Thread(target=client, args=(link, LOADS[name][2](n), LOADS[name][1], end, said[name]))
        for name, n, link in links
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if cluster.restarts or set(cluster.pids.values()) != set(files):
        sys.exit(f"FAILED: a server with {mib} MiB was killed")
    most = max(size(pid, "VmHWM") - min(before, size(pid, "RssFile")) for pid, before in files.items())
    replies = {name: dict(counts) for name, counts in said.items() if LOADS[name][1]}
    print(f"{most} of {mib} MiB: {replies or names}", flush=True)
    unserved = [
        name for name, counts in replies.items() if "done" not in counts or counts.keys() & {"UNKNOWN", "disconnected"}
    ]
    if unserved:
        print(f"  FAILED: not served in full: {', '.join(unserved)}", flush=True)
    if most > mib:
        print("  FAILED: a server has passed its --memory", flush=True)
    return most <= mib and not unserved


@contextmanager
def limited(pids: list[int], parent: Path | None, mib: int) -> Iterator[None]:
    """Keeps each process in a cgroup of its own with that limit."""
    groups = {pid: parent / f"holdfast-{os.getpid()}-{pid}" for pid in pids} if parent else {}
    try:
        for pid, group in groups.items():
            group.mkdir()
            name = "memory.max" if (group / "memory.max").exists() else "memory.limit_in_bytes"
            (group / name).write_text(str(mib << 20))
            (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        for pid, group in groups.items():
            with suppress(OSError):
                (group.parent / "cgroup.procs").write_text(str(pid))
            group.rmdir()


def main() -> None:
    parser = arguments(__doc__)
    parser.add_argument("--memory", default=[128, 256, 1024], type=int, nargs="+", help="MiB")
    parser.add_argument("--seconds", default=20, type=float)
    parser.add_argument("--only", nargs="+", choices=LOADS, default=list(LOADS))
    parser.add_argument("--apart", action="store_true", help="one load after the other, and not all together")
    parser.add_argument("--cgroup", type=Path, help="a cgroup in which each server gets a real limit; needs root")
    args, are_good = parser.parse_args(), []
    for mib in args.memory:
        flags = ["--replicas", "1", "--ctrlers", "1", "--memory", f"{mib}M"]
        with started(args, 2, flags) as cluster, limited(list(cluster.pids.values()), args.cgroup, mib):
            fill(cluster)
            for names in [[name] for name in args.only] if args.apart else [args.only]:
                are_good.append(run(cluster, names, args.seconds, mib))
    sys.exit(not all(are_good))


if __name__ == "__main__":
    main()

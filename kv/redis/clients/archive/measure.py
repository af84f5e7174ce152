"""What the continuous backup costs, on two groups with values of 100 bytes that do not compress."""

import argparse
import contextlib
import itertools
import json
import os
import random
import statistics
import subprocess
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

import redis
from stores import Archive, done
from up import Cluster

VALUE, KEY = 100, len("key:000000000000")


def write(cluster: Cluster, keys: list[int], stop: threading.Event, acknowledged: list[tuple[float, int]]) -> None:
    """1 000 SETs a second, among as many keys as `keys[0]` says."""
    due = time.time()
    clients = [redis.Redis(port=cluster.port + 2011 + n, socket_timeout=30) for n in range(3)]
    while not stop.wait(max(0, due - time.time())):
        due, some = due + 0.02, [random.randrange(keys[0]) for _ in range(20)]
        pipeline = random.choice(clients).pipeline(transaction=False)
        for n in some:
            pipeline.set(f"key:{n:012}", os.urandom(VALUE))
        with contextlib.suppress(redis.RedisError):
            pipeline.execute()
            acknowledged.extend((time.time() * 1000, n) for n in some)


def show(what: str, cuts: list[dict[str, Any]], acknowledged: list[tuple[float, int]]) -> None:
    """Prints the figures of all cuts but the first."""
    pairs = list(itertools.pairwise(cuts))
    changed = [{n for at, n in acknowledged if old["time_ms"] < at <= new["time_ms"]} for old, new in pairs]
    stored = [new["stored_bytes"] for _, new in pairs]
    share = sum(stored) / sum(len(keys) * (KEY + VALUE) for keys in changed)
    age = max(new["seen_ms"] - old["time_ms"] for old, new in pairs) / 1000
    holds = sorted(new["hold_ms"] for _, new in pairs)
    print(
        f"{what}: {statistics.median(stored) / 1024:.0f} KiB a cut, {share:.2f} times the changed bytes; "
        f"at most {age:.1f} s old; hold {statistics.median(holds):.1f} ms, at most {holds[-1]:.1f}",
        flush=True,
    )


def saturate(cluster: Cluster, keys: int, seconds: float) -> float:
    """SETs a second of 64 connections with pipelines of 16."""
    sets, since = 0, time.time()
    while time.time() < since + seconds:
        command = f"redis-benchmark -p {cluster.port + 2011} -t set -d {VALUE} -r {keys} -c 64 -P 16 -n 100000 -q"
        subprocess.run(command.split(), capture_output=True, check=True)
        sets += 100_000
    return sets / (time.time() - since)


def measure(cluster: Cluster, archive: Archive, args: argparse.Namespace) -> None:
    client, keys = redis.Redis(port=cluster.port + 2011, socket_timeout=60), [0]
    acknowledged: list[tuple[float, int]] = []
    stop = threading.Event()

    def fill(count: int) -> None:
        for first in range(keys[0], count, 5000):
            pipeline = client.pipeline(transaction=False)
            for n in range(first, first + 5000):
                pipeline.set(f"key:{n:012}", os.urandom(VALUE))
            pipeline.execute()
        keys[0] = count

    def watch(what: str, count: int, first: dict[str, Any]) -> dict[str, Any]:
        last = [archive.next_cut() for _ in range(count)][-1]
        cuts = [cut for cut in archive.stored if cut["stored"] == "cut" and cut["number"] >= first["number"]]
        show(what, cuts, acknowledged)
        return last

    fill(args.keys // 10)
    threading.Thread(target=write, args=(cluster, keys, stop, acknowledged), daemon=True).start()
    archive.start_archiver(cluster)
    watch(f"{keys[0]} keys", 3, archive.next_cut())
    fill(args.keys)
    cut = watch(f"{keys[0]} keys", 7, archive.next_cut())
    cluster.kill(1, cluster.leader(1))
    cut = watch("after the death of a leader", 2, cut)
    moved = 0
    for group in json.loads(done(cluster, "status", "--json"))["groups"]:
        for shard in group["shards"]:
            if moved < 100 << 20:
                done(cluster, "move", shard["shard"], 3 - group["group"])
                moved += shard["bytes"]
    watch(f"while {moved >> 20} MiB move, and after it", 3, cut)
    stop.set()

    rates: dict[bool, list[float]] = {False: [], True: []}
    first = archive.next_cut()["number"]
    for is_on in [True, False] * args.rounds:
        if is_on and rates[False]:
            archive.start_archiver(cluster)
            archive.next_cut()
        elif not is_on:
            done(cluster, "archive", "stop")
        rates[is_on].append(saturate(cluster, args.keys, 30 if is_on else 15))
    holds = [cut["hold_ms"] for cut in archive.stored if cut["number"] > first]
    with_it, without = (statistics.median(rates[is_on]) for is_on in [True, False])
    print(f"saturated: {with_it:.0f} SETs a second against {without:.0f}, or {with_it / without:.0%}", end="")
    print(f"; hold {statistics.median(holds):.1f} ms, at most {max(holds):.1f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", type=Path, required=True)
    parser.add_argument("--port", type=int, default=23200)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=2, help="of saturated SETs, with the archiver and without")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as work_dir, contextlib.ExitStack() as running:
        archive = Archive(work_dir, None)
        cluster = Cluster(args.kvctl, args.port, work_dir, groups=2)
        running.callback(cluster.stop)
        running.callback(archive.kill_archiver)
        measure(cluster, archive, args)


if __name__ == "__main__":
    main()

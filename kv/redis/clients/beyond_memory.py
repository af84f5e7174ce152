"""The rate of commands on keys that are not in memory, and the reads of the disk that each takes.

Starts one server, loads it, and removes its data files from the system's cache before each trial.
Needs Linux, redis-py and redis-benchmark.
"""

import argparse
import csv
import os
import re
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path

from redis import Redis
from up import Cluster

VALUE_BYTES = 800
HASHES = 2000
COMMANDS = 20_000


def load(redis: Redis, keys: int) -> None:
    for number in range(HASHES):
        redis.hset(f"hash:{number:012}", mapping={f"field{n}": os.urandom(100) for n in range(500)})
    for first in range(0, keys, 1000):
        redis.mset({f"user:{n:012}": os.urandom(VALUE_BYTES) for n in range(first, min(keys, first + 1000))})


def disk_reads(address: str) -> float:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    text = opener.open(f"http://{address}/metrics").read().decode()
    return sum(map(float, re.findall(r"^holdfast_disk_reads_total\S* (\S+)", text, re.MULTILINE)))


def evict(directory: str) -> None:
    for path in Path(directory).rglob("*.run"):
        try:
            with path.open() as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        except FileNotFoundError:
            pass  # A compaction has replaced it.


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", type=Path, default=Path("target/release/kvctl"))
    parser.add_argument("--port", type=int, default=4000)
    parser.add_argument("--keys", type=int, default=10_000_000, help=f"each has {VALUE_BYTES} random bytes")
    parser.add_argument("--memory", default="256M")
    parser.add_argument("--data", help="a directory on the disk that is to be measured")
    args = parser.parse_args()
    trials = {
        "GET user:__rand_int__": args.keys,
        "GET none:__rand_int__": args.keys,
        "SET user:__rand_int__ x": args.keys,
        "HSET hash:__rand_int__ f__rand_int__ x": HASHES,
    }
    with tempfile.TemporaryDirectory(dir=args.data) as directory:
        flags = ["--replicas", "1", "--ctrlers", "1", "--memory", args.memory]
        cluster = Cluster(args.kvctl, args.port, directory, groups=1, flags=flags)
        try:
            port, metrics = args.port + 2011, cluster.address(1, 1, 3000)
            load(Redis(port=port), args.keys)
            time.sleep(15)  # An idle server flushes its write buffer.
            for command, keys in trials.items():
                evict(directory)
                before, count = disk_reads(metrics), min(COMMANDS, keys)
                line = f"redis-benchmark -p {port} -c 64 -n {count} -r {keys} --csv {command}"
                table = subprocess.run(line.split(), capture_output=True, text=True, check=True).stdout
                rate = float(next(csv.DictReader(table.splitlines()))["rps"])
                print(f"{command:<42}{rate:>8.0f} a second, {(disk_reads(metrics) - before) / count:.2f} reads each")
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()

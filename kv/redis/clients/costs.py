"""How soon a blocked client wakes, and how long commands on very large collections take, on a leader's proxy port.

Starts a cluster of two groups, and prints figures. Needs redis-py and redis-cli.
"""

import argparse
import random
import socket
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from redis import Redis
from up import Cluster

# All keys have the tag {b}, which is in group 1. N is the number of elements, and R a random one.
SHORT = ["rpush {b}lN R", "lpop {b}lN", "hset {b}hN R x", "hget {b}hN R", "zadd {b}zN R.5 R", "zrank {b}zN R",
         "lrange {b}lN R R+9", "zrange {b}zN R R+9"]
LONG = ["lrange {b}lN 0 -1", "hgetall {b}hN", "smembers {b}sN", "zrange {b}zN 0 -1", "lrem {b}lN 0 x"]
SIZES = (100_000, 1_000_000)


def took_ms(redis: Redis, line: str) -> float:
    began = time.perf_counter()
    redis.execute_command(*line.split())
    return 1000 * (time.perf_counter() - began)


def waking(redis: Redis, port: int) -> None:
    times = []
    with socket.create_connection(("127.0.0.1", port)) as worker:
        for _ in range(500):
            worker.sendall(b"blpop {b}q 0\r\n")
            time.sleep(0.005)
            redis.rpush("{b}q", "job")
            pushed = time.perf_counter()
            assert worker.recv(100).endswith(b"job\r\n")
            times.append(1000 * (time.perf_counter() - pushed))
    print(f"from a push's reply to the worker's: p50 {median(times):.2f} ms, p99 {sorted(times)[494]:.2f} ms")


def filled(line: str, size: int) -> str:
    at = random.randrange(size - 9)
    return line.replace("N", str(size)).replace("R+9", str(at + 9)).replace("R", str(at))


def sizes(redis: Redis, port: int) -> None:
    for size in SIZES:
        for first in range(0, size, 500):
            part = {n: n for n in range(first, first + 500)}
            redis.rpush(f"{{b}}l{size}", *part)
            redis.sadd(f"{{b}}s{size}", *part)
            redis.hset(f"{{b}}h{size}", mapping=part)
            redis.zadd(f"{{b}}z{size}", part)
    for line in SHORT:
        pairs = [[took_ms(redis, filled(line, size)) for size in SIZES] for _ in range(500)]
        few, many = map(median, zip(*pairs, strict=True))
        print(f"{line.split()[0]}: {few:.2f} ms at {SIZES[0]}, {many / few:.2f} times that at {SIZES[1]}")
    with ThreadPoolExecutor() as pool:
        for line in LONG:
            command, began = f"redis-cli -e -p {port} {filled(line, SIZES[1])}".split(), time.perf_counter()
            long, waited = pool.submit(subprocess.check_call, command, stdout=subprocess.DEVNULL), 0.0
            while not long.done():
                waited = max(waited, took_ms(redis, "incr {b}other"))
            long.result()
            print(f"{line.split()[0]} of all: {time.perf_counter() - began:.1f} s; other keys wait {waited:.0f} ms")
    for size in SIZES:
        times, waited = [], 0.0
        for kind in "lhsz":
            times.append(took_ms(redis, f"del {{b}}{kind}{size}"))
            waited = max(waited, *(took_ms(redis, "incr {b}other") for _ in range(2000)))
        print(f"del: {median(times):.2f} ms at {size}; other keys wait {waited:.0f} ms")


def main() -> None:
    parts = {part.__name__: part for part in (waking, sizes)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", default="target/release/kvctl", type=Path)
    parser.add_argument("--port", default=17000, type=int, help="as of `kvctl up`")
    parser.add_argument("--only", nargs="+", choices=parts, default=list(parts))
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(args.kvctl.resolve(), args.port, directory, groups=2)
        try:
            cluster.ctl("move", 12, 1).check_returncode()
            port = args.port + 2010 + cluster.leader(1)
            for name in args.only:
                parts[name](Redis("127.0.0.1", port), port)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()

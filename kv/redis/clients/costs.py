"""What collections, JSON, scripts and blocking commands cost on the proxy port of a leader.

Starts a cluster of two groups, and prints figures. Needs redis-py and redis-benchmark.
"""

import argparse
import json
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

LIMITER = "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('expire', KEYS[1], 60) end return n"
# All keys have the tag {b}, which is in group 1.
WRITES = ["set {b}__rand_int__ xxx", "lpush {b}l xxx", "rpop {b}l", "hset {b}h __rand_int__ xxx",
          "sadd {b}s __rand_int__", "zadd {b}z __rand_int__ __rand_int__"]
# N is the number of elements, and R a random one.
SHORT = ["rpush {b}lN R", "lpop {b}lN", "hset {b}hN R x", "hget {b}hN R", "zadd {b}zN R.5 R", "zrank {b}zN R",
         "lrange {b}lN R R+9", "zrange {b}zN R R+9"]
LONG = ["lrange {b}lN 0 -1", "hgetall {b}hN", "smembers {b}sN", "zrange {b}zN 0 -1", "lrem {b}lN 0 x"]
SIZES = (100_000, 1_000_000)


def took_ms(redis: Redis, line: str) -> float:
    began = time.perf_counter()
    redis.execute_command(*line.split())
    return 1000 * (time.perf_counter() - began)


def rates(redis: Redis, port: int) -> None:
    """64 connections with one command each; the median of three rounds."""
    seen: dict[str, list[float]] = {}
    for line in 3 * [*WRITES, f"evalsha {redis.script_load(LIMITER)} 1 {{b}}hot"]:
        command = f"redis-benchmark -p {port} -c 64 -n 50000 -r 100000 --csv {line}".split()
        row = subprocess.check_output(command, text=True).splitlines()[-1]
        seen.setdefault(line.split()[0], []).append(float(row.split('"')[3]))
    for name, each in seen.items():
        print(f"{name}: {median(each):.0f} a second, {median(each) / median(seen['set']):.2f} of SET")


def documents(redis: Redis, port: int) -> None:
    """A document of 1 KiB as JSON and as a string, with 64 connections; the median of three rounds."""
    items = [{"id": 1000 + n, "name": f"item-{n:012}", "price": n + 0.25, "sold": True} for n in range(14)]
    text = json.dumps({"count": 0, "items": items, "note": ""}, separators=(",", ":"))
    text = text[:-2].ljust(1022, "x") + text[-2:]
    string, document = "{b}s__rand_int__", "{b}j__rand_int__"
    lines = [f"set {string} {text}", f"json.set {document} $ {text}", f"json.numincrby {document} $.count 1",
             f"get {string}", f"json.get {document}", f"json.get {document} $.items[3].name"]
    with redis.pipeline(transaction=False) as each:
        for n in range(10_000):
            each.execute_command("json.set", f"{{b}}j{n:012}", "$", text)
        each.execute()
    seen: dict[str, list[float]] = {}
    for line in 3 * lines:
        command = f"redis-benchmark -p {port} -c 64 -n 50000 -r 10000 --csv {line}".split()
        row = subprocess.check_output(command, text=True).splitlines()[-1]
        seen.setdefault(line, []).append(float(row.split('","')[-7]))
    for at, line in enumerate(lines):
        rate, plain = median(seen[line]), median(seen[lines[at - at % 3]])
        print(f"{line.replace(text, '…')}: {rate:.0f} a second, {rate / plain:.2f} of the string's")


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
    parts = {part.__name__: part for part in (rates, documents, waking, sizes)}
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

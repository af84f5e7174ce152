"""What indexes and searches cost on the proxy port of the leader of one group.

Starts a cluster, and prints figures. Needs redis-py, and Linux for the figures of memory.
"""

import argparse
import random
import struct
import tempfile
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from redis import Redis
from redis.exceptions import ResponseError
from up import Cluster

MEMORY = "256M"
SIZES = {"few": 10_000, "many": 1_000_000}
VECTORS, DIMENSIONS = 20_000, 384


def took_ms(redis: Redis, *words: object) -> float:
    began = time.perf_counter()
    redis.execute_command(*words)
    return 1000 * (time.perf_counter() - began)


def store(redis: Redis, keys: Iterable[int], command: Callable[[int], list[object]]) -> float:
    """Returns the writes a second, in pipelines of 1 000."""
    began, count = time.perf_counter(), 0
    with redis.pipeline(transaction=False) as each:
        for count, number in enumerate(keys, 1):
            each.execute_command(*command(number))
            if count % 1000 == 0:
                each.execute()
        each.execute()
    return count / (time.perf_counter() - began)


def tagged(name: str) -> Callable[[int], list[object]]:
    """Ten documents share each tag."""
    return lambda n: ["hset", f"{name}:{n}", "user", f"u{n // 10}", "rank", n, "note", "x" * 50]


def create(redis: Redis, name: str, schema: str) -> float:
    """Returns the seconds until a search is answered."""
    began = time.perf_counter()
    redis.execute_command(*f"ft.create {name} prefix 1 {name}: schema {schema}".split())
    while True:
        try:
            redis.execute_command("ft.search", name, "*", "limit", 0, 0)
            return time.perf_counter() - began
        except ResponseError as error:
            if "%" not in str(error):
                raise


def peak_mib(cluster: Cluster) -> int:
    lines = (line for pid in cluster.pids.values() for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return max(int(line.split()[1]) for line in lines if line.startswith("VmHWM")) // 1024


def beside(redis: Redis, line: str) -> None:
    """Writes to a document, one after the other, while a search runs."""
    with ThreadPoolExecutor() as pool:
        search, writes = pool.submit(took_ms, redis, *line.split()), []
        while not search.done():
            writes.append(took_ms(redis, "hincrby", "many:0", "rank", 1))
        print(f"{line}: {search.result():.0f} ms; writes take {median(writes):.1f} ms, at most {max(writes):.0f}")


def tags(redis: Redis, cluster: Cluster) -> None:
    for name, size in SIZES.items():
        plain, before = store(redis, range(size), tagged(name)), peak_mib(cluster)
        seconds = create(redis, name, "user tag rank numeric")
        print(f"backfill of {size}: {seconds:.1f} s; peak of memory {before} MiB before, {peak_mib(cluster)} after")
    indexed = store(redis, range(SIZES["many"], SIZES["many"] + 100_000), tagged("many"))
    print(f"writes: {indexed:.0f} a second with the index, {indexed / plain:.2f} of those without")
    time.sleep(5)
    pairs = [
        [took_ms(redis, "ft.search", name, f"@user:{{u{random.randrange(size // 10)}}}") for name, size in SIZES.items()]
        for _ in range(500)
    ]
    few, many = map(median, zip(*pairs, strict=True))
    print(f"one tag: {few:.2f} ms among {SIZES['few']}, {many / few:.2f} times that among {SIZES['many']}")
    print(f"a write alone: {median(took_ms(redis, 'hincrby', 'many:0', 'rank', 1) for _ in range(200)):.1f} ms")
    beside(redis, "ft.search many * sortby rank desc timeout 60000")


def vectors(redis: Redis, _: Cluster) -> None:
    def vector() -> bytes:
        return struct.pack(f"{DIMENSIONS}f", *(random.random() - 0.5 for _ in range(DIMENSIONS)))

    create(redis, "near", f"user tag v vector flat 6 type float32 dim {DIMENSIONS} distance_metric cosine")
    store(redis, range(VECTORS), lambda n: ["hset", f"near:{n}", "user", f"u{n % 100}", "v", vector()])
    time.sleep(5)
    for among in ("*", "@user:{u7}"):
        query = ["ft.search", "near", f"{among}=>[KNN 10 @v $v AS d]", "return", 1, "d", "dialect", 2, "params", 2, "v"]
        times = [took_ms(redis, *query, vector()) for _ in range(50)]
        print(f"the ten nearest of {VECTORS}, among {among}: {median(times):.1f} ms")


def main() -> None:
    parts = {part.__name__: part for part in (vectors, tags)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", default="target/release/kvctl", type=Path)
    parser.add_argument("--port", default=17000, type=int, help="as of `kvctl up`")
    parser.add_argument("--only", nargs="+", choices=parts, default=list(parts))
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(args.kvctl.resolve(), args.port, directory, groups=1, flags=["--memory", MEMORY])
        try:
            for name in args.only:
                parts[name](Redis("127.0.0.1", args.port + 2010 + cluster.leader(1), socket_timeout=None), cluster)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()

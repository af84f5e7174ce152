"""What indexes and searches cost on the proxy port of the leader of one group.

Starts a cluster, and prints figures. Needs Linux, redis-py, numpy and faiss-cpu.
"""

import argparse
import os
import random
import tempfile
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from itertools import accumulate
from pathlib import Path
from statistics import median

import faiss
import numpy
from redis import Redis
from redis.exceptions import ResponseError
from up import Cluster

SIZES = {"few": 10_000, "many": 1_000_000}
DOCUMENTS, DIMENSIONS = 100_000, 768
COMMON = ["what", "when", "which", "from", "have", "where", "used", "about"]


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


def processor_ms(cluster: Cluster) -> float:
    """The processor time that all servers have used."""
    each = (Path(f"/proc/{pid}/stat").read_text().rsplit(")")[-1].split()[11:13] for pid in cluster.pids.values())
    return sum(int(ticks) for both in each for ticks in both) * 1000 / os.sysconf("SC_CLK_TCK")


def await_rest(cluster: Cluster) -> None:
    """Waits until the servers have indexed and compacted what was written."""
    before = -1000.0
    while processor_ms(cluster) - before > 100:
        before = processor_ms(cluster)
        time.sleep(2)


def report(redis: Redis, cluster: Cluster, what: str, searches: list[list[object]]) -> None:
    before = processor_ms(cluster)
    times = [took_ms(redis, *words) for words in searches]
    print(f"{what}: {(processor_ms(cluster) - before) / len(times):.1f} ms of processor, {median(times):.1f} ms")


def writers(redis: Redis, write: Callable[[int], list[object]], search: list[object]) -> None:
    """Four clients replace documents, alone and beside one that repeats a search."""

    def repeat(command: Callable[[], list[object]], end: float) -> int:
        count = 0
        while time.monotonic() < end:
            redis.execute_command(*command())
            count += 1
        return count

    counts = [0, 0]
    with ThreadPoolExecutor(5) as pool:
        for searchers in (0, 1, 1, 0):
            end = time.monotonic() + 3
            others = [pool.submit(repeat, lambda: search, end) for _ in range(searchers)]
            own = [pool.submit(repeat, lambda: write(random.randrange(DOCUMENTS)), end) for _ in range(4)]
            counts[searchers] += sum(one.result() for one in own)
            for other in others:
                other.result()
    print(f"four writers: {counts[0] / 6:.0f} a second, and {counts[1] / counts[0]:.2f} of that beside a searcher")


def texts(redis: Redis, cluster: Cluster) -> None:
    """Each text has four of the common words, and thirty of 50 000 others with Zipf's distribution."""
    others, weights = [f"w{n}" for n in range(50_000)], list(accumulate(1 / (10 + n) for n in range(50_000)))

    def write(n: int) -> list[object]:
        words = random.sample(COMMON, 4) + random.choices(others, cum_weights=weights, k=30)
        return ["hset", f"text:{n}", "body", " ".join(words), "at", time.time()]

    create(redis, "text", "body text at numeric sortable")
    store(redis, range(DOCUMENTS), write)
    await_rest(cluster)
    searches: dict[str, list[object]] = {
        "a word of half the texts": ["ft.search", "text", COMMON[0]],
        "any of eight such words": ["ft.search", "text", "|".join(COMMON)],
        "the count of all": ["ft.search", "text", "*", "limit", 0, 0],
        "the newest ten": ["ft.search", "text", "*", "sortby", "at", "desc"],
        "the same as an aggregation": ["ft.aggregate", "text", "*", "load", "*", "sortby", 2, "@at", "desc"],
    }
    for what, words in searches.items():
        report(redis, cluster, what, [words] * 50)
    writers(redis, write, searches["a word of half the texts"])


def vectors(redis: Redis, cluster: Cluster) -> None:
    """The numbers are normally distributed. The results have to be those of faiss's exact search."""
    drawn = numpy.random.default_rng().standard_normal((DOCUMENTS + 50, DIMENSIONS), dtype=numpy.float32)
    faiss.normalize_L2(drawn)
    stored, probes = drawn[:DOCUMENTS], drawn[DOCUMENTS:]

    def write(n: int) -> list[object]:
        return ["hset", f"near:{n}", "user", f"u{n % 100}", "v", stored[n].tobytes()]

    def search(among: str, probe: bytes) -> list[object]:
        options = ["nocontent", "sortby", "d", "dialect", 2, "params", 2, "v", probe]
        return ["ft.search", "near", f"{among}=>[KNN 10 @v $v AS d]", *options]

    create(redis, "near", f"user tag v vector flat 6 type float32 dim {DIMENSIONS} distance_metric cosine")
    store(redis, range(DOCUMENTS), write)
    await_rest(cluster)
    for among in ("*", "@user:{u7}"):
        report(redis, cluster, f"the ten nearest among {among}", [search(among, probe.tobytes()) for probe in probes])
    faiss.omp_set_num_threads(1)
    flat = faiss.IndexFlatIP(DIMENSIONS)
    flat.add(stored)
    began = time.process_time()
    expected = [flat.search(probe.reshape(1, -1), 10)[1][0] for probe in probes]
    print(f"faiss: {1000 * (time.process_time() - began) / len(probes):.1f} ms of processor")
    for probe, numbers in zip(probes, expected, strict=True):
        reply = redis.execute_command(*search("*", probe.tobytes()))
        keys = [result[b"id"] for result in reply[b"results"]] if isinstance(reply, dict) else reply[1:]
        assert set(keys) == {b"near:%d" % number for number in numbers}
    writers(redis, write, search("*", probes[0].tobytes()))


def main() -> None:
    parts = {part.__name__: part for part in (texts, vectors, tags)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", default="target/release/kvctl", type=Path)
    parser.add_argument("--port", default=17000, type=int, help="as of `kvctl up`")
    parser.add_argument("--only", nargs="+", choices=parts, default=list(parts))
    parser.add_argument("--memory", default="1G", help="of each server")
    args = parser.parse_args()
    for name in args.only:
        with tempfile.TemporaryDirectory() as directory:
            cluster = Cluster(args.kvctl.resolve(), args.port, directory, groups=1, flags=["--memory", args.memory])
            try:
                parts[name](Redis("127.0.0.1", args.port + 2010 + cluster.leader(1), socket_timeout=None), cluster)
            finally:
                cluster.stop()


if __name__ == "__main__":
    main()

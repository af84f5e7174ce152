"""Thousands of workers wait in BRPOP at one server, and half of them hang up.

It prints the time of other commands with the workers and without them. It exits with 1 if a job is lost.
"""

import statistics
import sys
import time

from connections import Connection, arguments, encode, started

SIZES = (10, 5_000, 50_000, 5_000_000)


def medians(link: Connection) -> list[float]:
    """The milliseconds of a SET and a GET, for each of SIZES."""

    def once(size: int) -> float:
        began = time.perf_counter()
        link.must([["SET", "page", b"x" * size], ["GET", "page"]])
        return 1000 * (time.perf_counter() - began)

    return [statistics.median(once(size) for _ in range(21 if size > 1e6 else 301)) for size in SIZES]


def main() -> None:
    parser = arguments(__doc__)
    parser.add_argument("--workers", default=9000, type=int)
    args = parser.parse_args()
    with started(args, 1, ["--memory", "1G"]) as cluster:
        member = cluster.leader(1)
        link = Connection(cluster, 1, member)
        alone, workers = medians(link), [Connection(cluster, 1, member) for _ in range(args.workers)]
        for worker in workers:
            worker.socket.sendall(encode("BRPOP", "jobs", 0))
        while f"blocked_clients:{args.workers}\\r" not in repr(link.ask("INFO", "clients")):
            time.sleep(0.1)
        for size, before, beside in zip(SIZES, alone, medians(link)):
            print(f"{size} bytes: {before:.2f} ms alone, {beside:.2f} ms beside {args.workers} workers")
        for worker in workers[::2]:
            worker.close()
        link.must([["LPUSH", "jobs", *range(args.workers)]])
        received = {repr(worker.read()) for worker in workers[1::2]}
        time.sleep(3)
        left = link.ask("LLEN", "jobs")
    print(f"{args.workers} jobs: {len(received)} received, {left} left")
    sys.exit(left != args.workers - len(received))


if __name__ == "__main__":
    main()

"""Compares the rate of BullMQ's jobs on two groups with many shards and with ten.

It needs the packages of `apps/requirements.txt`.
"""

import argparse
import asyncio
import statistics
import tempfile
import time
from pathlib import Path

from bullmq import Job, Queue, Worker
from up import Cluster

# Jobs that are enqueued at a time, and worked on at a time.
WIDTH = 16


async def rate(url: str, jobs: int) -> float:
    """Jobs per second, from the first that is enqueued to the last that is done."""
    done: set[int] = set()
    finished = asyncio.Event()

    async def perform(job: Job, _token: str) -> None:
        done.add(job.data["number"])
        if len(done) == jobs:
            finished.set()

    async def produce(first: int) -> None:
        for number in range(first, jobs, WIDTH):
            await queue.add("job", {"number": number})

    queue = Queue("jobs", {"connection": url})
    worker = Worker("jobs", perform, {"connection": url, "concurrency": WIDTH})
    began = time.monotonic()
    await asyncio.wait_for(asyncio.gather(finished.wait(), *map(produce, range(WIDTH))), 600)
    seconds = time.monotonic() - began
    await worker.close()
    await queue.close()
    return jobs / seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", default="target/release/kvctl", type=Path)
    parser.add_argument("--port", default=17000, type=int, help="as of `kvctl up`")
    parser.add_argument("--shards", default=256, type=int)
    parser.add_argument("--jobs", default=1000, type=int)
    parser.add_argument("--rounds", default=3, type=int, help="the median counts")
    args = parser.parse_args()
    rates: tuple[list[float], list[float]] = ([], [])
    for _ in range(args.rounds):
        for shards, own in zip((10, args.shards), rates, strict=True):
            with tempfile.TemporaryDirectory() as directory:
                cluster = Cluster(args.kvctl.resolve(), args.port, directory, groups=2, shards=shards)
                try:
                    own.append(asyncio.run(rate(f"redis://{cluster.address(1, 1, 2000)}", args.jobs)))
                finally:
                    cluster.stop()
    few, many = map(statistics.median, rates)
    print(f"jobs per second: {few:.0f} with 10 shards, {many:.0f} with {args.shards}; ratio {many / few:.2f}")


if __name__ == "__main__":
    main()

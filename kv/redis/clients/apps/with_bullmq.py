"""BullMQ: scripts that use keys which they do not name."""

import asyncio
import os
import sys

from bullmq import Job, Queue, Worker
from job import record


async def perform(job: Job, _token: str) -> None:
    record(job.data["line"])


async def main(url: str) -> None:
    if sys.argv[1] == "work":
        await Worker("jobs", perform, {"connection": url, "autorun": False}).run()
    else:
        queue = Queue("jobs", {"connection": url})
        for line in sys.stdin:
            await queue.add("record", {"line": line})


asyncio.run(main(os.environ["REDIS_URL"]))

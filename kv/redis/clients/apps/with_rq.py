"""RQ: transactions over several slots, and a process for each job."""

import os
import sys

from job import record
from redis import Redis
from rq import Queue, Worker

queue = Queue(connection=Redis.from_url(os.environ["REDIS_URL"]))

if sys.argv[1] == "work":
    Worker([queue]).work()
else:
    for line in sys.stdin:
        queue.enqueue(record, line)

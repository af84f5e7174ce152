"""Celery, with the store as its broker and for its results."""

import os
import sys

from celery import Celery
from job import record

app = Celery(broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
task = app.task(record)

if sys.argv[1] == "work":
    app.worker_main(["worker", "--concurrency=2", f"--hostname={os.getpid()}"])
else:
    for line in sys.stdin:
        task.delay(line)

"""redis-py alone: a consumer group whose members take turns under a `Lock`."""

import os
import sys

from job import record
from redis import Redis

redis = Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)
with redis.lock("turn"):
    if not redis.exists("jobs"):
        redis.xgroup_create("jobs", "workers", mkstream=True)

while sys.argv[1] == "work":
    for _, [(entry, fields)] in redis.xreadgroup("workers", str(os.getpid()), {"jobs": ">"}, count=1, block=500):
        with redis.lock("turn"):
            # It fails if the other worker is here too.
            os.mkdir("alone")
            record(fields["line"])
            redis.xack("jobs", "workers", entry)
            os.rmdir("alone")
for line in sys.stdin:
    redis.xadd("jobs", {"line": line})

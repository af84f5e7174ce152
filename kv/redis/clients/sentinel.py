"""A Sentinel client of redis-py, at its defaults, works off jobs while its server is killed again and again."""

import argparse
import sys
import tempfile
import threading
from pathlib import Path

from redis import ConnectionError as Lost
from redis.sentinel import Sentinel
from up import Cluster


def work_off(cluster: Cluster, jobs: int, kills: int) -> None:
    sentinel = Sentinel([("127.0.0.1", cluster.port + 2500 + server) for server in (11, 12, 21)])
    redis = sentinel.master_for("mymaster")
    redis.rpush("todo", *range(jobs))
    killers: list[threading.Thread] = []
    errors = 0
    while True:
        try:
            # A job stays in `doing` until it is done, so a lost reply loses none.
            job = redis.lindex("doing", 0) or redis.lmove("todo", "doing")
            if job is None:
                break
            _, _, done = redis.pipeline().sadd("done", job).lrem("doing", 0, job).scard("done").execute()
            if len(killers) < kills and done > jobs * (len(killers) + 1) // (kills + 1):
                for killer in killers:
                    killer.join()
                group, member = divmod(sentinel.discover_master("mymaster")[1] - cluster.port - 2000, 10)
                killers.append(threading.Thread(target=cluster.kill, args=(group, member)))
                killers[-1].start()
        except Lost:
            errors += 1
    for killer in killers:
        killer.join()
    print(f"{redis.scard('done')} of {jobs} jobs, {len(killers)} kills, {errors} errors reached the program")
    if redis.scard("done") != jobs or len(killers) != kills:
        sys.exit("jobs or kills are missing")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kvctl", type=Path)
    parser.add_argument("--jobs", type=int, default=10_000)
    parser.add_argument("--kills", type=int, default=5)
    parser.add_argument("--port", type=int, default=4000)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(args.kvctl, args.port, directory, groups=2)
        try:
            work_off(cluster, args.jobs, args.kills)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()

"""Job queues with their default settings work while the queue's shard moves and its leader is killed.

With `--outages`, two of the three members of the queue's group stand still for seven seconds instead.

Exits with 1 unless each job was done exactly once, or through outages at least once. Each program in `apps` has
two roles: with `produce` it enqueues a job for each line of its input, and with `work` it appends the line of each
job to the file `done`.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from redis.crc import key_slot
from up import Cluster

APPS = Path(__file__).resolve().parent / "apps"
# The command of each, and the key of its queue. Each gets a database of its own.
QUEUES = {
    "celery": ([sys.executable, str(APPS / "with_celery.py")], b"celery"),
    "sidekiq": (["ruby", str(APPS / "with_sidekiq.rb")], b"queue:default"),
    "rq": ([sys.executable, str(APPS / "with_rq.py")], b"rq:queue:default"),
    "bullmq": ([sys.executable, str(APPS / "with_bullmq.py")], b"bull:jobs:wait"),
    "stream": ([sys.executable, str(APPS / "with_stream.py")], b"jobs"),
}
# The group of the clients' proxy. It loses no member.
STEADY = 3
# Longest time in which no job is done, seconds.
PATIENCE = 90
# Length of an outage, seconds. It is above the timeouts of the servers and of redis-py.
OUTAGE = 7


def await_jobs(done: Path, count: int) -> None:
    seen, since = 0, time.monotonic()
    while (now := len(set(done.read_text().split()))) < count:
        if now > seen:
            seen, since = now, time.monotonic()
        if time.monotonic() > since + PATIENCE:
            sys.exit(f"{done.with_name('log').read_text()[-4000:]}\nonly {seen} of {count} jobs are done")
        time.sleep(0.02)


def shard_of(cluster: Cluster, key: bytes) -> tuple[int, int]:
    """The shard of a key, and its group."""
    owners = json.loads(cluster.ctl("status", "--json").stdout)["config"]["shards"]
    shard = key_slot(key) * len(owners) // 16384
    return shard, owners[shard]


def disturb(cluster: Cluster, key: bytes, moves: bool) -> None:
    """Moves the shard of a key to group 1 or 2, or kills its leader there."""
    shard, group = shard_of(cluster, key)
    if moves:
        cluster.ctl("move", shard, group % 2 + 1).check_returncode()
    else:
        cluster.kill(group, cluster.leader(group))


@contextmanager
def started(cluster: Cluster, name: str, directory: Path, roles: list[str]) -> Iterator[list[subprocess.Popen[bytes]]]:
    """A process of an application for each role."""
    env = os.environ | {"REDIS_URL": f"redis://{cluster.address(STEADY, 1, 2000)}/{list(QUEUES).index(name)}"}
    with (directory / "log").open("a") as log:
        processes = [
            subprocess.Popen(
                [*QUEUES[name][0], role], cwd=directory, env=env, stdin=subprocess.PIPE, stdout=log, stderr=log,
                start_new_session=True,
            )
            for role in roles
        ]
    try:
        yield processes
    finally:
        for process in processes:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def run(cluster: Cluster, name: str, done: Path, jobs: int, rounds: int) -> None:
    began = time.monotonic()
    with started(cluster, name, done.parent, ["produce", "work", "work"]) as processes:
        orders = processes[0].stdin
        assert orders
        for step in range(2 * rounds):
            first, end = (jobs * n // (2 * rounds) for n in (step, step + 1))
            orders.writelines(b"%d\n" % job for job in range(first, end))
            orders.flush()
            await_jobs(done, first + 1)
            disturb(cluster, QUEUES[name][1], moves=step % 2 == 0)
        await_jobs(done, jobs)
        # For a second copy of the last jobs.
        time.sleep(1)
    if extra := Counter(map(int, done.read_text().split())) - Counter(range(jobs)):
        sys.exit(f"{name}: done again: {dict(extra)}")
    print(f"{name}: {jobs} jobs, each once, through {rounds} moves and kills, in {time.monotonic() - began:.0f} s")


def run_outages(cluster: Cluster, name: str, done: Path, jobs: int, outages: int) -> None:
    """Each outage comes while the workers are busy. The leader goes on, so pops get into its log."""
    disturb(cluster, QUEUES[name][1], moves=True)
    group = shard_of(cluster, QUEUES[name][1])[1]
    with started(cluster, name, done.parent, ["produce"]) as (producer,):
        producer.communicate(b"".join(b"%d\n" % job for job in range(jobs)))
    with started(cluster, name, done.parent, ["work", "work"]):
        for outage in range(1, outages + 1):
            leader = cluster.leader(group)
            followers = [cluster.pids[f"kv-{group}-{member}"] for member in (1, 2, 3) if member != leader]
            await_jobs(done, jobs * outage // (outages + 1))
            try:
                for pid in followers:
                    os.kill(pid, signal.SIGSTOP)
                time.sleep(OUTAGE)
            finally:
                for pid in followers:
                    os.kill(pid, signal.SIGCONT)
        await_jobs(done, jobs)
    again = len(done.read_text().split()) - jobs
    print(f"{name}: {jobs} jobs, none lost and {again} done again, through {outages} outages of {OUTAGE} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", default="target/release/kvctl", type=Path)
    parser.add_argument("--port", default=17000, type=int, help="as of `kvctl up`")
    parser.add_argument("--jobs", default=200, type=int)
    parser.add_argument("--rounds", default=2, type=int, help="each is a move and a kill")
    parser.add_argument("--outages", default=0, type=int, help="so many outages take the place of the rounds")
    parser.add_argument("--only", nargs="+", choices=QUEUES, default=list(QUEUES))
    args = parser.parse_args()
    if not 0 < 2 * args.rounds <= args.jobs:
        parser.error("expected at least one round, and two jobs for each")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(args.kvctl.resolve(), args.port, directory)
        try:
            for name in args.only:
                done = Path(directory, name, "done")
                done.parent.mkdir()
                done.touch()
                if args.outages:
                    run_outages(cluster, name, done, args.jobs, args.outages)
                else:
                    run(cluster, name, done, args.jobs, args.rounds)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()

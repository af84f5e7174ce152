"""Job queues with their default settings work while the queue's shard moves and its leader is killed.

Exits with 1 unless each job was done exactly once. Each program in `apps` has two roles: with `produce` it
enqueues a job for each line of its input, and with `work` it appends the line of each job to the file `done`.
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


def await_jobs(done: Path, count: int) -> None:
    seen, since = 0, time.monotonic()
    while (now := len(set(done.read_text().split()))) < count:
        if now > seen:
            seen, since = now, time.monotonic()
        if time.monotonic() > since + PATIENCE:
            sys.exit(f"{done.with_name('log').read_text()[-4000:]}\nonly {seen} of {count} jobs are done")
        time.sleep(0.02)


def disturb(cluster: Cluster, key: bytes, moves: bool) -> None:
    """Moves the shard of a key to group 1 or 2, or kills its leader there."""
    owners = json.loads(cluster.ctl("status", "--json").stdout)["config"]["shards"]
    shard = key_slot(key) * len(owners) // 16384
    if moves:
        cluster.ctl("move", shard, owners[shard] % 2 + 1).check_returncode()
    else:
        cluster.kill(owners[shard], cluster.leader(owners[shard]))


def run(cluster: Cluster, name: str, directory: Path, jobs: int, rounds: int) -> None:
    (command, key), done, began = QUEUES[name], directory / "done", time.monotonic()
    directory.mkdir()
    done.touch()
    env = os.environ | {"REDIS_URL": f"redis://{cluster.address(STEADY, 1, 2000)}/{list(QUEUES).index(name)}"}
    with (directory / "log").open("w") as log:
        processes = [
            subprocess.Popen(
                [*command, role], cwd=directory, env=env, stdin=subprocess.PIPE, stdout=log, stderr=log,
                start_new_session=True,
            )
            for role in ("produce", "work", "work")
        ]
    orders = processes[0].stdin
    assert orders
    try:
        for step in range(2 * rounds):
            first, end = (jobs * n // (2 * rounds) for n in (step, step + 1))
            orders.writelines(b"%d\n" % job for job in range(first, end))
            orders.flush()
            await_jobs(done, first + 1)
            disturb(cluster, key, moves=step % 2 == 0)
        await_jobs(done, jobs)
        # For a second copy of the last jobs.
        time.sleep(1)
    finally:
        for process in processes:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
    if extra := Counter(map(int, done.read_text().split())) - Counter(range(jobs)):
        sys.exit(f"{name}: done again: {dict(extra)}")
    print(f"{name}: {jobs} jobs, each once, through {rounds} moves and kills, in {time.monotonic() - began:.0f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", default="target/release/kvctl", type=Path)
    parser.add_argument("--port", default=17000, type=int, help="as of `kvctl up`")
    parser.add_argument("--jobs", default=200, type=int)
    parser.add_argument("--rounds", default=2, type=int, help="each is a move and a kill")
    parser.add_argument("--only", nargs="+", choices=QUEUES, default=list(QUEUES))
    args = parser.parse_args()
    if not 0 < 2 * args.rounds <= args.jobs:
        parser.error("expected at least one round, and two jobs for each")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(args.kvctl.resolve(), args.port, directory)
        try:
            for name in args.only:
                run(cluster, name, Path(directory, name), args.jobs, args.rounds)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()

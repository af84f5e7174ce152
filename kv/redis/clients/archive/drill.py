"""Transfers, a queue and collections go on among faults, until a FLUSHALL. The moment before it is restored."""

import argparse
import contextlib
import json
import random
import tempfile
import threading
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import redis
from stores import Archive, done
from up import Cluster

ACCOUNTS, JOBS, MEMBERS = 200, 3000, 4000


def connect(cluster: Cluster, group: int = 1, member: int = 1) -> Any:
    return redis.Redis(port=cluster.port + 2000 + 10 * group + member, decode_responses=True, socket_timeout=30)


def step(client: Any) -> None:
    """One write that keeps all balances, also if the client sends it twice."""
    both, kind = client.pipeline(), random.randrange(4)
    member = f"member:{random.randrange(MEMBERS):040}"
    if kind == 0:
        amount = random.randrange(100)
        both.decrby(f"account:{random.randrange(ACCOUNTS)}", amount)
        both.incrby(f"account:{random.randrange(ACCOUNTS)}", amount)
    elif kind == 1:
        both.lmove(*random.sample(["waiting", "working", "failed"], 2))
    elif kind == 2:
        both.hset("hash", member, time.time()).sadd("set", member).zadd("zset", {member: time.time()})
        both.set(member, "here")
    else:
        both.hdel("hash", member).srem("set", member).zrem("zset", member).delete(member)
    both.set("clock", time.time()).execute()


def work(client: Any, stop: threading.Event) -> None:
    while not stop.wait(0.02):
        with contextlib.suppress(redis.RedisError):
            step(client)


def check_balances(client: Any) -> float:
    """Returns the time of the last write."""
    accounts = client.mget([f"account:{n}" for n in range(ACCOUNTS)])
    assert sum(map(int, accounts)) == 1000 * ACCOUNTS, accounts
    jobs = [job for name in ["waiting", "working", "failed"] for job in client.lrange(name, 0, -1)]
    assert sorted(jobs) == [f"job:{n:050}" for n in range(JOBS)], len(jobs)
    members = set(client.scan_iter("member:*", count=5000))
    assert members == set(client.hkeys("hash")) == client.smembers("set") == set(client.zrange("zset", 0, -1))
    return float(client.get("clock"))


def cause_faults(cluster: Cluster, archive: Archive, flags: list[str], pause: float) -> None:
    cluster.kill(1, cluster.leader(1))
    time.sleep(pause)
    archive.kill_archiver()
    print("killed the archiver", flush=True)
    archive.start_archiver(cluster, *flags)
    for shard in random.sample(range(8), 3):
        done(cluster, "move", shard, random.choice([1, 2]))
    time.sleep(pause)
    if archive.server:
        archive.kill_server()
        print("killed the store", flush=True)
        time.sleep(2 * pause)
        archive.start_server()
    cluster.kill(2, cluster.leader(2))
    time.sleep(pause)


def restore(spare: Cluster, archive: Archive, at: float) -> float:
    # A restore ends all sessions, so the next write to each shard is answered with UNKNOWN.
    for _ in range(10):
        with contextlib.suppress(redis.ResponseError):
            connect(spare).flushall()
            break
    done(spare, "archive", "restore", archive.url, "--at", datetime.fromtimestamp(at, UTC).isoformat())
    return check_balances(connect(spare))


def drill(cluster: Cluster, spare: Cluster, archive: Archive, args: argparse.Namespace) -> None:
    client, stop, flags = connect(cluster), threading.Event(), [f"--every={args.every}s", f"--keep={args.keep}"]
    client.mset({f"account:{n}": 1000 for n in range(ACCOUNTS)} | {"clock": time.time()})
    client.rpush("waiting", *(f"job:{n:050}" for n in range(JOBS)))
    for n in range(args.clients):
        own = connect(cluster, 1 + n % 2, 1 + n % 3)
        threading.Thread(target=work, args=(own, stop), daemon=True).start()
    archive.start_archiver(cluster, *flags)
    archive.next_cut()
    for _ in range(args.rounds):
        cause_faults(cluster, archive, flags, max(args.every, 1))
    time.sleep(max(3 * args.every, 3))
    # A call that hangs delays a cut by 10 s, and a cut makes several calls.
    slack = args.every + (40 if args.faults else 5)
    age = json.loads(done(cluster, "status", "--json"))["archive"]["age_ms"] / 1000
    accident = time.time()
    connect(cluster).flushall()
    stop.set()
    archive.next_cut()

    print(done(cluster, "archive", "list", archive.url), end="")
    falls = json.loads(done(cluster, "archive", "list", archive.url, "--json"))["falls"]
    before = min(fall["before"]["time_ms"] for fall in falls if fall["flushed"]) / 1000
    assert accident - slack <= before <= accident + 1, (before, accident)
    lost = accident - restore(spare, archive, accident)
    print(f"the restore balances, and lacks {lost:.1f} s; `status` had shown an age of {age:.1f} s")
    assert -1 <= lost <= slack and age <= slack
    # Retention would take the oldest of these meanwhile.
    archive.kill_archiver()
    cuts = json.loads(done(cluster, "archive", "list", archive.url, "--json", "--from=1d ago"))["cuts"]
    times = [cut["time_ms"] / 1000 for cut in cuts if cut["time_ms"] < accident * 1000][-args.extracts :]
    for at in times:
        restore(spare, archive, at + 0.0005)
    print(f"{len(times)} further moments balance")
    print(done(cluster, "archive", "verify", archive.url), end="")
    refused = spare.ctl("archive", "run", archive.url)
    assert refused.returncode == 1 and "archive of its own" in refused.stderr, refused


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", type=Path, required=True)
    parser.add_argument("--port", type=int, default=23000)
    parser.add_argument("--s3", action="store_true", help="archive into SeaweedFS, which is killed too")
    parser.add_argument("--faults", type=int, default=0, help="percent of the calls to S3 that fail, are lost or are slow")
    parser.add_argument("--every", type=float, default=10, help="seconds; the accident is three times that after the faults")
    parser.add_argument("--keep", default="7d")
    parser.add_argument("--rounds", type=int, default=1, help="of all faults")
    parser.add_argument("--clients", type=int, default=16)
    parser.add_argument("--extracts", type=int, default=5, help="so many of the last cuts are restored too")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as work_dir, contextlib.ExitStack() as running:
        archive = Archive(work_dir, args.port + 500 if args.s3 else None, args.faults)
        running.callback(archive.kill_server)
        cluster = Cluster(args.kvctl, args.port, f"{work_dir}/old", groups=2, shards=8)
        running.callback(cluster.stop)
        spare = Cluster(args.kvctl, args.port + 100, f"{work_dir}/new", groups=1, shards=5)
        running.callback(spare.stop)
        running.callback(archive.kill_archiver)
        drill(cluster, spare, archive, args)
    print("passed", *([dict(archive.proxy.calls)] if archive.proxy else []))


if __name__ == "__main__":
    main()

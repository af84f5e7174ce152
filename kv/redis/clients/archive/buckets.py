"""An archive in S3 is restored over a slow link, and a store that cannot be used gives a reason."""

import argparse
import contextlib
import os
import tempfile
import time
from pathlib import Path
from unittest import mock

import redis
from stores import Archive, done
from up import Cluster

# 16 Mbit/s, in bytes.
LINK = 2_000_000


def slow_link(cluster: Cluster, archive: Archive) -> None:
    """The cuts together take longer than the 30 s that an HTTP library gives to one request."""
    assert archive.proxy
    client = redis.Redis(port=cluster.port + 2011, socket_timeout=60)
    values = {f"key:{number}": os.urandom(1_200_000) for number in range(20)}
    for key, value in values.items():
        client.set(key, value)
    archive.start_archiver(cluster, "--every=200ms")
    for number in range(60):
        archive.next_cut()
        key = f"key:{number % 20}"
        values[key] = os.urandom(1_200_000)
        client.set(key, values[key])
    archive.next_cut()
    archive.kill_archiver()
    client.flushall()
    archive.proxy.rate, began = LINK, time.monotonic()
    done(cluster, "archive", "restore", archive.url, "--at=latest")
    archive.proxy.rate = None
    assert all(client.get(key) == value for key, value in values.items())
    print(f"restored over 16 Mbit/s in {time.monotonic() - began:.0f} s", flush=True)


def unusable_stores(cluster: Cluster, archive: Archive) -> None:
    assert archive.proxy
    with mock.patch.dict(os.environ, AWS_ENDPOINT_URL=f"127.0.0.1:{archive.proxy.server_port}"):
        said = cluster.ctl("archive", "list", archive.url)
    assert said.returncode == 2 and "AWS_ENDPOINT_URL" in said.stderr, said
    for status, code, exit_code, words in [
        (301, "PermanentRedirect", 1, "AWS_REGION"),
        (400, "ExpiredToken", 3, "credentials anew"),
        (403, "InvalidAccessKeyId", 3, "credentials anew"),
    ]:
        archive.proxy.refusal = (status, code)
        said = cluster.ctl("--timeout=2", "archive", "run", archive.url)
        assert said.returncode == exit_code and words in said.stderr, said
    archive.proxy.refusal = None
    archive.proxy.lacks_conditions = True
    said = cluster.ctl("archive", "run", f"{archive.url}-new")
    assert said.returncode == 1 and "only if it is absent" in said.stderr, said


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", type=Path, required=True)
    parser.add_argument("--port", type=int, default=23800)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as work_dir, contextlib.ExitStack() as running:
        archive = Archive(work_dir, args.port + 500)
        running.callback(archive.kill_server)
        flags = ["--replicas", "1", "--ctrlers", "1"]
        cluster = Cluster(args.kvctl, args.port, f"{work_dir}/cluster", groups=1, flags=flags)
        running.callback(cluster.stop)
        running.callback(archive.kill_archiver)
        slow_link(cluster, archive)
        unusable_stores(cluster, archive)
    print("passed")


if __name__ == "__main__":
    main()

"""The time, the memory and the temporary space of a restore after many cuts, from a directory.

The values do not compress, and each cut changes a thousandth of them. It exits with 1 if a restore needs more than
256 MiB, or more than an eighth beyond the space of a backup.
"""

import argparse
import contextlib
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import redis
from stores import Archive, done
from up import Cluster

VALUE = 10_000


def bytes_in(directory: Path) -> int:
    total = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(f"{folder}/{name}").st_size
    return total


def measure(what: str, cluster: Cluster, archive: Archive, flags: list[str]) -> tuple[int, int]:
    """Returns the most resident and temporary bytes of a restore."""
    scratch = archive.directory / "scratch"
    scratch.mkdir(exist_ok=True)
    command = [cluster.kvctl, "--ctrlers", f"127.0.0.1:{cluster.port}", "archive", "restore", archive.url, "--at=latest"]
    began, space, memory = time.monotonic(), 0, 0
    process = subprocess.Popen([*command, *flags], env=os.environ | {"TMPDIR": str(scratch)})
    while process.poll() is None:
        with contextlib.suppress(OSError, IndexError):
            memory = int(Path(f"/proc/{process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) << 10
        space = max(space, bytes_in(scratch))
        time.sleep(0.1)
    if process.returncode:
        sys.exit(f"{what}: exit code {process.returncode}")
    print(f"{what}: {time.monotonic() - began:.0f} s, {memory >> 20} MiB of memory, {space >> 20} MiB in TMPDIR", flush=True)
    return memory, space


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kvctl", type=Path, required=True)
    parser.add_argument("--port", type=int, default=23600)
    parser.add_argument("--keys", type=int, default=100_000, help=f"of {VALUE} bytes")
    parser.add_argument("--cuts", type=int, default=1000)
    args, small = parser.parse_args(), ["--replicas", "1", "--ctrlers", "1"]
    with tempfile.TemporaryDirectory() as work_dir, contextlib.ExitStack() as running:
        archive = Archive(work_dir, None)
        old = Cluster(args.kvctl, args.port, f"{work_dir}/old", groups=1, flags=small)
        running.callback(old.stop)
        running.callback(archive.kill_archiver)
        client = redis.Redis(port=old.port + 2011, socket_timeout=60)

        def write(numbers: list[int]) -> None:
            pipeline = client.pipeline(transaction=False)
            for number in numbers:
                pipeline.set(f"key:{number}", os.urandom(VALUE))
            pipeline.execute()

        for first in range(0, args.keys, 100):
            write(list(range(first, min(first + 100, args.keys))))
        archive.start_archiver(old, "--every=200ms", "--rate=0")
        while archive.next_cut()["number"] <= args.cuts:
            write(random.sample(range(args.keys), args.keys // 1000))
        archive.kill_archiver()
        backup = json.loads(done(old, "backup", f"{work_dir}/backup", "--json", "--rate=0"))["file_bytes"]
        print(f"a backup has {backup >> 20} MiB, and the archive {bytes_in(Path(archive.url)) >> 20}", flush=True)
        new = Cluster(args.kvctl, args.port + 100, f"{work_dir}/new", groups=2, flags=small)
        running.callback(new.stop)
        memory, space = measure("all keys", new, archive, [])
        restored = redis.Redis(port=new.port + 2011, socket_timeout=60)
        some = [f"key:{number}" for number in random.sample(range(args.keys), min(args.keys, 500))]
        assert restored.dbsize() == args.keys and all(restored.get(key) == client.get(key) for key in some)
        _, for_one = measure("one key", new, archive, ["--key=key:7"])
        sys.exit(memory > 256 << 20 or space > backup * 9 // 8 or for_one > 1 << 20)


if __name__ == "__main__":
    main()

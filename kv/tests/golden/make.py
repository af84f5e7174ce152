#!/usr/bin/env python3
"""Makes `level-LEVEL.tar.gz`: the data directories of a cluster of a release, after SIGKILL.

Usage: make.py OLD_BIN LEVEL

OLD_BIN has the programs `kv`, `ctrler` and `kvctl` of the release: df87bec for level 1, bd3f6d6 for
level 2, 970c62b for level 3, b43d3ea1 for level 4, f1f7c3d4 for level 5. An archive is made once, and
never changes.

| server | its state file | only in its log |
|---|---|---|
| kv-1-1 | the first round of writes | two whole moves, and all that follows |
| kv-1-2 | also a part of shard 3, which ends within a value | the last round |
| kv-1-3 | nothing | everything |
| kv-2-1 | two rounds; the beginning of the log is gone | two rounds, and that shard 3 is frozen |

From level 3 on the move of shard 3 is cut off while group 2 still serves it. The state files of kv-2-1
have three rounds and a journal of that move. They, those of kv-1-2 and the logs have locks and
records of transactions. `features.py` says what else level 3 adds, and `level_4.py` and `level_5.py`
what those levels do.

`contents.json` in the archive lists the keys with the lengths of their values, and the open
sessions. The bytes of a value follow from its key: see `value`.
"""

import binascii
import gzip
import json
import shutil
import sys
import tarfile
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import wire
from cluster import SERVERS, SHARDS, Cluster, name_of, shard_of, tagged, until
from features import Features
from level_4 import Level4, cancel_move
from level_5 import Level5

PIECE = 16 << 10
LONGEST_KEY = 64 << 10
LONGEST_VALUE = 8 << 20
DAY = 86_400
# The shard that is on its way from group 2 to group 1.
MOVING = 3
FEATURES = {3: Features, 4: Level4, 5: Level5}


def value(key: bytes, length: int) -> bytes:
    """Counts modulo 251 from the key's CRC16. It compresses well, and a misplaced piece shows."""
    first = binascii.crc_hqx(key, 0) % 251
    return (bytes(range(251)) * (length // 251 + 2))[first : first + length]


class Contents:
    """Writes to the cluster, and keeps account."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.ports = cluster.ports()
        self.writers = [wire.Session(self.ports, shard) for shard in range(SHARDS)]
        # None: the key is gone.
        self.lengths: dict[bytes, int | None] = {}
        self.sessions: list[dict[str, object]] = []
        self.lifetimes: dict[bytes, int] = {}
        self.versions: dict[bytes, int] = {}
        self.replies: list[tuple[str, str]] = []
        self.features = FEATURES[cluster.level](cluster) if cluster.level >= 3 else None
        # In a backup or an export a lifetime becomes a date, which must not come.
        self.lifetime = 100_000 * DAY if self.features else DAY

    def put(self, key: bytes, length: int) -> None:
        self.writers[shard_of(key)].write(wire.put(key, value(key, length)))
        self.lengths[key] = length

    def append(self, key: bytes, more: int) -> None:
        had = self.lengths.get(key) or 0
        self.writers[shard_of(key)].write(wire.append(key, value(key, had + more)[had:]))
        self.lengths[key] = had + more

    def delete(self, key: bytes) -> None:
        self.writers[shard_of(key)].write(wire.delete(key))
        self.lengths[key] = None

    def leave_session(self, shard: int, key: bytes) -> None:
        """Its only write is an append, whose reply is not acknowledged."""
        session = wire.Session(self.ports, shard)
        session.write(wire.append(key, value(key, 10)))
        self.lengths[key] = 10
        self.sessions.append({"shard": shard, "id": session.id, "key": key.hex()})

    def round(self, n: int, shards: Iterable[int]) -> None:
        """New keys of every kind, and changes to those of the round before."""
        for shard in shards:

            def key(name: str, of: int = n, shard: int = shard) -> bytes:
                return tagged(shard, f"{name}-{of}")

            for length in (0, 1, 300, PIECE, PIECE + 1):
                self.put(key(f"bytes-{length}"), length)
            odd = (b"\0", b"\xff\xfe\r\n", b"{}x", b"}{", b"{a}{b}", b"plain")
            untagged = (b"%s%d-%d\0" % (begin, n, i) for begin in odd for i in range(4))
            for other in untagged:
                if shard_of(other) == shard:
                    self.put(other, len(other))
            for name in ("grows", "shrinks", "goes"):
                self.put(key(name), 2 * PIECE + 100)
            for _ in range(4):
                self.append(key("appended"), 5000)
            self.put(key("gone"), 20)
            self.delete(key("gone"))
            # The second batch changes nothing: its comparison fails.
            for name, found in (("batch", 7), ("aborted", None)):
                swap = wire.create(key("swapped"), value(key("swapped"), 5))
                self.writers[shard].write(wire.put(key(name), value(key(name), 7)), swap)
                self.lengths |= {key(name): found, key("swapped"): 5}
            self.leave_session(shard, key("session"))
            if n > 1:
                self.append(key("grows", n - 1), PIECE)
                self.put(key("shrinks", n - 1), 3)
                self.delete(key("goes", n - 1))
                self.put(key("gone", n - 1), 9)
            # Once the move is cut off, the port for Redis does not reach group 2 either.
            if self.cluster.level >= 2 and (shard != 1 or self.cluster.relay.left > 0):
                self.round_of_level_2(key("redis"))
        if self.features:
            self.features.round(n)

    def round_of_level_2(self, prefix: bytes) -> None:
        redis = self.cluster.redis
        for name, length in ((b"-timed", 10), (b"-timed-long", PIECE + 5), (b"-persisted", 10)):
            redis("SET", prefix + name, value(prefix + name, length), "EX", self.lifetime)
            self.lengths[prefix + name] = length
        redis("PERSIST", prefix + b"-persisted")
        self.lifetimes |= dict.fromkeys(
            (prefix + b"-timed", prefix + b"-timed-long"), self.lifetime
        )
        redis("SET", prefix + b"-expired", "x", "PX", 1)
        redis("SET", prefix + b"-old-name", value(prefix + b"-renamed", PIECE + 9))
        redis("RENAME", prefix + b"-old-name", prefix + b"-renamed")
        self.lengths |= {prefix + b"-expired": None, prefix + b"-old-name": None}
        self.lengths[prefix + b"-renamed"] = PIECE + 9
        said = self.cluster.kvctl("get", "--json", "--version", prefix.decode() + "-timed")
        self.versions[prefix + b"-timed"] = json.loads(said.stdout)["version"]
        # Values that no rule gives are judged by a command and its reply.
        begin = "redis:" + prefix.decode()
        redis("INCRBY", f"{begin}-counter", -42)
        redis("SETBIT", f"{begin}-bits", 8 * 3 * PIECE, 1)
        redis("PFADD", f"{begin}-distinct", *range(20))
        for command in (
            f"INCRBY {begin}-counter 0",
            f"BITPOS {begin}-bits 1",
            f"PFCOUNT {begin}-distinct",
        ):
            self.replies.append((command, redis(*command.split())[1:].decode()))

    def to_json(self) -> dict[str, object]:
        keys = [
            {"key": key.hex(), "length": length}
            | ({"lifetime": self.lifetimes[key]} if key in self.lifetimes else {})
            | ({"version": self.versions[key]} if key in self.versions else {})
            for key, length in sorted(self.lengths.items())
        ]
        return {"keys": keys, "sessions": self.sessions, "replies": self.replies}


def move(cluster: Cluster, owners: dict[int, int]) -> None:
    for shard, group in owners.items():
        cluster.order("move", shard, group)
    cluster.settle()


def group_1(cluster: Cluster) -> Any:
    return cluster.status()["groups"][0]


def in_step(cluster: Cluster) -> None:
    def holds() -> bool:
        members = group_1(cluster)["members"]
        indexes = {member.get(field) for member in members for field in ("last", "applied")}
        return len(indexes) == 1 and None not in indexes

    until("the members of group 1 are in step", holds)


def fill(cluster: Cluster) -> Contents:
    for server in SERVERS:
        cluster.start(*server)
    for group in (1, 2):
        cluster.order("join", "--if-absent", f"{group}=" + ",".join(cluster.addresses(group)))
    move(cluster, {0: 1, 1: 1, 2: 2, 3: 2})
    if cluster.level >= 4:
        cancel_move(cluster, MOVING)
    if cluster.level >= 2:
        # Logs and identities then name members that are not the initial ones.
        for group in (0, 1):
            cluster.stop(group, 3)
            shutil.rmtree(cluster.directory / name_of(group, 3))
            cluster.start(group, 3)
            cluster.order("member", "replace", group, 3)

    contents = Contents(cluster)
    contents.round(1, range(SHARDS))
    contents.put(b"", 4)
    contents.put(tagged(1, "").ljust(LONGEST_KEY, b"k"), PIECE + 1)
    contents.put(tagged(MOVING, "long"), 1 << 20)
    in_step(cluster)
    cluster.flush(1, 1)
    cluster.flush(0, 1)

    move(cluster, {1: 2, 2: 1})
    contents.round(2, range(SHARDS))
    for _ in range(5):
        # So much that group 2 drops the beginning of its log.
        contents.writers[1].write(wire.put(tagged(1, "longest"), bytes(LONGEST_VALUE)))
        # A member that is idle for ten seconds flushes.
        contents.append(tagged(0, "busy"), 1)
    # Level 3 has it in a backup and two exports as well, which would make the archive large.
    contents.put(tagged(1, "longest"), 3 * PIECE if contents.features else LONGEST_VALUE)
    cluster.flush(2, 1)
    until("group 2 drops log", lambda: cluster.status()["groups"][1]["members"][0].get("base"))

    contents.round(3, range(SHARDS))
    # The keys before "long" in the order of the rows arrive, and a part of its value.
    cluster.relay.left = 900_000
    cluster.order("move", MOVING, 1)
    until("the move is cut off", lambda: cluster.relay.left < 0)
    if contents.features:
        contents.features.leave_decided(1)
        contents.features.leave_undecided(1)
        cluster.flush(2, 1)
    in_step(cluster)
    cluster.flush(1, 2)
    contents.round(4, range(MOVING))
    if contents.features:
        contents.features.prepare_kill()
    if cluster.level >= 2:
        # Log time stands still in the archive, so this key ends after the next start.
        cluster.redis("SET", tagged(0, "soon"), "x", "EX", 8)
    in_step(cluster)
    return contents


def check(cluster: Cluster) -> None:
    """Fails if the timing of this run has led to other directories than the table says."""
    group = group_1(cluster)
    members = sorted(group["members"], key=lambda member: member["address"])
    first, second, third = (member["durable"] for member in members)
    assert 0 == third < first < second < members[1]["applied"], members
    [moving] = [shard for shard in group["shards"] if shard["shard"] == MOVING]
    assert moving["state"] == "arriving" and 0 < moving["bytes"] < 1 << 20, moving
    print(f"flushed through {first}, {second}, {third} of {members[1]['applied']}; {moving}")


def pack(directory: Path, archive: Path) -> None:
    def anonymous(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = entry.mtime = 0
        entry.uname = entry.gname = ""
        return entry

    with (
        archive.open("wb") as file,
        gzip.GzipFile("", "wb", fileobj=file, mtime=0) as packed,
        tarfile.open(fileobj=packed, mode="w", format=tarfile.USTAR_FORMAT) as tar,
    ):
        for name in sorted(path.name for path in directory.iterdir()):
            tar.add(directory / name, name, filter=anonymous)


def main() -> None:
    if len(sys.argv) != 3 or sys.argv[2] not in ("1", "2", "3", "4", "5"):
        sys.exit("expected: make.py OLD_BIN LEVEL, with a level from 1 to 5")
    level = int(sys.argv[2])
    directory = Path(tempfile.mkdtemp())
    print(f"working in {directory}, which stays after a failure")
    cluster = Cluster(Path(sys.argv[1]).resolve(), directory, level)
    kept = directory / "archive"
    try:
        contents = fill(cluster)
        check(cluster)
        if contents.features:
            contents.features.check()
        cluster.kill()
        for server in SERVERS:
            shutil.copytree(directory / name_of(*server), kept / name_of(*server))
        listed = contents.to_json()
        if contents.features:
            cluster.relay.left = float("inf")
            for server in SERVERS:
                cluster.start(*server)
            cluster.settle()
            listed["features"] = contents.features.record(kept)
    finally:
        cluster.kill()
    (kept / "contents.json").write_text(json.dumps(listed))
    archive = Path(__file__).with_name(f"level-{level}.tar.gz")
    pack(kept, archive)
    shutil.rmtree(directory)
    print(f"{archive}: {archive.stat().st_size} bytes")


if __name__ == "__main__":
    main()

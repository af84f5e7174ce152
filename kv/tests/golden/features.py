"""What feature level 3 adds to an archive: collections, databases, deadlines at a time of day,
scripts, functions, users, watches, unfinished transactions, a backup and an export.

The release itself says what the tests must find: it starts once more on a copy of the directories,
and its replies are recorded. They must be those that it gave before it was killed.
"""

import itertools
import json
import time
from collections.abc import Iterable
from pathlib import Path

import kinds
import wire
from cluster import SHARDS, Cluster, tagged, until
from resp import Redis

# 1 January 2300, in milliseconds.
FAR = 10_413_792_000_000
WATCHED = "redis:watched:"


def named(shard: int, name: str, prefix: str = "redis:") -> str:
    return prefix + tagged(shard, name).decode()


class Features:
    """Writes to the cluster, and keeps account."""

    # The transactions and the locked keys that each group has when it is killed.
    UNFINISHED = ((2, 2), (1, 7))

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        # The kind of each key, by database and name.
        self.keys: dict[tuple[int, str], str] = {}
        # Reads of locked keys, with their replies once the transactions have ended.
        self.outcomes: dict[str, str] = {}
        self.locked: set[str] = set()
        self.before_kill: list[tuple[str, str]] = []
        self.code: list[str] = []
        self.logins = ["ACL LIST"]
        self.settings = ["CONFIG GET notify-keyspace-events"]
        self.events = 0
        # Clients that do not log in keep all rights.
        cluster.order("user", "add", "default", "--grant=admin", "--no-password")
        self.redis().do("CONFIG SET notify-keyspace-events Ex")
        self.cursor = cluster.output("watch", "--limit=0", WATCHED).split()[-1]

    def redis(self) -> Redis:
        """The server of group 2 reaches both groups, also when the relay is cut."""
        return Redis(self.cluster.redis_port + 1)

    def round(self, n: int) -> None:
        """New keys of every kind, and changes to those of the round before."""
        for shard in range(SHARDS):
            self.collections(n, shard)
            self.databases(n, shard)
            self.watched(n, shard)
        self.load_code(n)
        self.add_user(n)

    def create(self, database: int, kind: str, key: str, count: int) -> None:
        self.redis().do(f"SELECT {database}", *kinds.fill(kind, key, count))
        self.keys[database, key] = kind

    def collections(self, n: int, shard: int) -> None:
        """Shards 0 and 3, then 1 and 2, in turns: each pair is in both groups."""
        for kind, count in itertools.product(kinds.COLLECTIONS, (kinds.SMALL, kinds.PAGED)):
            if (shard in (0, 3)) == (n % 2 == 1):
                self.create(0, kind, named(shard, f"{kind}-{count}-{n}"), count)
            elif n > 1:
                self.redis().do(*kinds.change(kind, named(shard, f"{kind}-{count}-{n - 1}")))
        if (n, shard) == (1, 0):
            self.create(0, "zset", named(shard, "deep"), kinds.DEEP)

    def databases(self, n: int, shard: int) -> None:
        redis, key, dated = self.redis(), named(shard, f"same-{n}"), named(shard, f"dated-{n}")
        for database in (0, 1, 7, 15):
            redis.do(f"SELECT {database}", f"SET {key} of-{database} PXAT {FAR + database}")
            self.keys[database, key] = "string"
        redis.do("SELECT 7", f"DEL {key}" if n > 2 else "FLUSHDB")
        del self.keys[7, key]
        if shard == n % SHARDS:
            redis.do(*kinds.fill("list", key, kinds.PAGED), f"COPY {key} {dated}", f"DEL {key}")
            redis.do(f"PEXPIREAT {dated} {FAR + n}", f"MOVE {dated} 15")
            self.keys[15, dated] = "list"

    def watched(self, n: int, shard: int) -> None:
        redis, key = self.redis(), named(shard, f"key-{n}", WATCHED)
        redis.do(f"SET {key} first", f"DEL {key}", f"SADD {key} member", f"SET {key} last")
        redis.do(f"SET {key}-brief x PX 20")
        self.keys[0, key] = "string"
        self.events += 6

    def load_code(self, n: int) -> None:
        redis, key = self.redis(), named(n % SHARDS, f"scripted-{n}")
        digest = redis.ask(f"""SCRIPT LOAD "return {{{n}, redis.call('get', KEYS[1])}}" """)
        body = f"function(keys) return {n} .. redis.call('get', keys[1]) end"
        redis.do(
            rf'''FUNCTION LOAD "#!lua name=lib{n}\nredis.register_function('f{n}', {body})"''',
            f"""EVAL "redis.call('set', KEYS[1], 'by a script')" 1 {key}""",
        )
        self.keys[0, key] = "string"
        self.code += [f"EVALSHA {digest} 1 {key}", f"FCALL f{n} 1 {key}"]
        if n == 4:
            redis.do("FUNCTION DELETE lib2")
            self.code.append("FUNCTION LIST WITHCODE")

    def add_user(self, n: int) -> None:
        name, grants = [
            ("shop", ["write=cart:"]),
            ("gone", ["write"]),
            ("root", ["admin"]),
            ("reader", ["read"]),
        ][n - 1]
        password = self.cluster.directory / f"{name}.password"
        flags = [f"--grant={grant}" for grant in grants]
        self.cluster.output("user", "add", name, *flags, "--generate", password)
        self.logins.append(f"AUTH {name} {password.read_text().strip()}")
        self.logins += ["ACL WHOAMI", "DEL cart:1", "GET price:1", "DEL price:1", "GET other"]
        self.logins.append("SLOWLOG RESET")
        if n == 4:
            self.cluster.output("user", "grant", "shop", "read=price:")
            self.cluster.output("user", "remove", "gone")
            self.logins.append("AUTH root wrong")

    def leave_decided(self, n: int) -> None:
        """Group 1 commits a transaction, and cannot tell group 2, where three keys stay locked."""
        home, text, gone, paged = (
            named(shard, f"decided-{name}-{n}", WATCHED)
            for shard, name in ((0, "home"), (1, "text"), (1, "gone"), (3, "hash"))
        )
        self.create(0, "hash", paged, kinds.PAGED)
        redis = self.redis()
        redis.do(f"SET {gone} old", "MULTI", f"SET {home} new", f"SET {text} new PXAT {FAR}")
        redis.do(f"DEL {gone}", f"HSET {paged} f5 new", "EXEC")
        self.keys |= {(0, home): "string", (0, text): "string"}
        self.outcomes |= {f"MGET {home} {text} {gone}": "[new new nil]", f"HGET {paged} f5": "new"}
        self.locked |= {text, gone, paged}
        self.events += 6

    def leave_undecided(self, n: int) -> None:
        """A coordinator locks a key in each group, and goes away. Group 2 aborts the transaction
        after two seconds, but group 1 cannot ask it, and keeps its lock."""
        home, other = (named(shard, f"undecided-{n}") for shard in (1, 2))
        for key in (home, other):
            self.redis().do(f"SET {key} old")
            self.keys[0, key] = "string"
            self.outcomes[f"GET {key}"] = "old"
            self.locked.add(key)
        transaction = wire.Session(self.cluster.ports(), 1).begin(home.encode())
        wire.Session(self.cluster.ports(), 2).lock(transaction, other.encode())

    def prepare_kill(self) -> None:
        self.before_kill = self.replies(self.reads(without=self.locked))
        until("the abort", lambda: self.cluster.metric(2, "transactions") == 0)
        self.leave_decided(2)
        self.leave_undecided(2)

    def check(self) -> None:
        """Two transactions are decided, one is aborted at its home only, and one is open."""
        names = ("transactions", "locked_keys")
        found = tuple(tuple(self.cluster.metric(group, name) for name in names) for group in (1, 2))
        assert found == self.UNFINISHED, found

    def reads(self, without: Iterable[str] = ()) -> list[str]:
        commands = []
        for database, keys in itertools.groupby(sorted(self.keys), lambda key: key[0]):
            commands.append(f"SELECT {database}")
            for _, key in keys:
                if key not in without:
                    commands += kinds.read(self.keys[database, key], key)
        return commands

    def replies(self, commands: Iterable[str]) -> list[tuple[str, str]]:
        redis = self.redis()
        return [(command, redis.ask(command)) for command in commands]

    def record(self, into: Path) -> dict[str, object]:
        """Asks the release, which has started again, and lets it write a backup and an export."""
        assert dict(self.replies(self.outcomes)) == self.outcomes
        assert self.replies(command for command, _ in self.before_kill) == self.before_kill
        self.cluster.output("backup", into / "backup")
        self.cluster.output("export", into / "export.jsonl")
        self.cluster.output("export", into / "export.resp")
        flags = ("--json", f"--from={self.cursor}", f"--limit={self.events}")
        events = list(map(json.loads, self.cluster.output("watch", *flags, WATCHED).splitlines()))
        for event in events:
            del event["cursor"]
        paged = [(kind, key) for (_, key), kind in self.keys.items() if f"-{kinds.PAGED}-" in key]
        return {
            "made": int(time.time()),
            "databases": [sorted(key for db, key in self.keys if db == n) for n in range(16)],
            "reads": self.replies(self.reads()),
            "writes": self.replies(line for of in paged for line in kinds.change_and_undo(*of)),
            "code": self.replies(self.code),
            "logins": self.replies(self.logins),
            "settings": self.replies(self.settings),
            "watch": {"prefix": WATCHED, "cursor": self.cursor, "events": events},
        }

"""What feature level 4 adds to an archive: strings with pages, deadlines of hash fields, entries
that were given back to their group, lists of small databases, limits for eviction, ACL rules, events
of appends, staged slices of large transactions, a cancelled move, and the state of the autopilot."""

import json
import signal
from collections.abc import Iterable
from pathlib import Path

import kinds
import wire
from cluster import SHARDS, Cluster, until
from features import FAR, WATCHED, Features, named

# More keys than a shard scans at once, so that it makes lists of its small databases.
CROWD = 1100


def cancel_move(cluster: Cluster, shard: int) -> None:
    """Orders a shard of group 2 to group 1 while that is paused, and takes the order back."""
    paused = [server for (group, _), server in cluster.running.items() if group == 1]
    for server in paused:
        server.send_signal(signal.SIGSTOP)
    cluster.order("move", shard, 1)
    cluster.order("cancel", shard)
    for server in paused:
        server.send_signal(signal.SIGCONT)
    cluster.settle()
    assert cluster.status()["config"]["shards"][shard] == 2


class Level4(Features):
    """Also writes what only level 4 stores."""

    # Two more are committed with a slice in group 2, and one more is open with a slice in group 1.
    UNFINISHED = ((4, 4), (2, 12))

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        cluster.order("autopilot", "dry", "--replace-after=2h", "--keep-spares=3")
        redis = self.redis()
        redis.do("SELECT 7", "CONFIG SET maxmemory 1gb maxmemory-policy volatile-lfu")
        self.settings += ["SELECT 7", "CONFIG GET maxmemory", "CONFIG GET maxmemory-policy"]
        self.crowd = sorted(named(0, f"crowd-{n}") for n in range(CROWD))
        redis.do("SELECT 2", "MSET " + " ".join(f"{key} x" for key in self.crowd))
        self.keys |= {(2, key): "string" for key in self.crowd}

    def round(self, n: int) -> None:
        self.timed(n)
        self.given_back(n)
        self.appended(n)
        # Both shards are long enough in each group. The second one is the one that moves.
        self.sparse(named(3 * (n % 2), "sparse"), n)
        super().round(n)

    def timed(self, n: int) -> None:
        for count in (kinds.SMALL, kinds.PAGED):
            key = named(n % SHARDS, f"timed{count}-{n}")
            self.redis().do(
                *kinds.fill("hash", key, count),
                f"HPEXPIREAT {key} {FAR + n} FIELDS 2 f0 f1",
                f"HPERSIST {key} FIELDS 1 f1",
                f"HPEXPIRE {key} 1 FIELDS 1 f2",
            )
            self.keys[0, key] = "timed"

    def given_back(self, n: int) -> None:
        key = named(n % SHARDS, f"given-back-{n}")
        self.create(0, "stream", key, kinds.SMALL)
        self.redis().do(f"XNACK {key} workers FAIL IDS 1 1-0", f"XACKDEL {key} workers IDS 1 2-1")

    def appended(self, n: int) -> None:
        key = named(n % SHARDS, f"appended-{n}", WATCHED)
        self.redis().do(*(f"APPEND {key} {letter * 3000}" for letter in "abc"))
        self.keys[0, key] = "string"
        self.events += 3

    def sparse(self, key: str, n: int) -> None:
        self.redis().do(f"SETRANGE {key} {(8 << 20) + 20_000 * n} end{n}", f"SETBIT {key} {n} 1")
        self.keys[0, key] = "sparse"

    def add_user(self, n: int) -> None:
        super().add_user(n)
        if n == 3:
            rules = "on >first >second ~cart:* %R~price:* &news +@string -append (+del ~other)"
            self.redis().do(f"ACL SETUSER ruled {rules}")
            self.logins += ["AUTH ruled second", "GET price:1", "SET price:1 x", "APPEND cart:1 x"]
            self.logins += ["DEL other", "DEL cart:1", "AUTH ruled third"]

    def leave_decided(self, n: int) -> None:
        super().leave_decided(n)
        self.leave_staged(f"committed-{n}", 0, 1, commits=True)

    def leave_undecided(self, n: int) -> None:
        super().leave_undecided(n)
        if n == 2:
            self.leave_staged("dropped", 1, 2, commits=False)

    def leave_staged(self, name: str, home: int, other: int, commits: bool) -> None:
        """A large transaction has a slice in a shard that cannot learn the outcome."""
        first, locked, staged = (
            named(shard, f"{name}-{role}")
            for shard, role in ((home, "home"), (other, "locked"), (other, "staged"))
        )
        self.redis().do(f"SET {staged} old")
        self.keys[0, staged] = "string"
        self.outcomes[f"GET {staged}"] = "new" if commits else "old"
        self.locked.add(staged)
        at_home, at_other = (wire.Session(self.cluster.ports(), shard) for shard in (home, other))
        transaction = at_home.begin(first.encode())
        at_other.lock(transaction, locked.encode())
        at_other.stage(transaction, staged.encode(), b"new")
        if commits:
            at_home.commit(transaction, sorted((home, other)))

    def reads(self, without: Iterable[str] = ()) -> list[str]:
        """The crowd is only listed and counted."""
        return super().reads({*without, *self.crowd})

    def record(self, into: Path) -> dict[str, object]:
        until("the autopilot", lambda: self.cluster.kvctl("autopilot", "status").returncode == 0)
        status = json.loads(self.cluster.output("autopilot", "status", "--json"))
        settings = {name: status[name] for name in ("mode", "replace_after_ms", "keep_spares")}
        log = json.loads(self.cluster.output("autopilot", "log", "--json"))
        return super().record(into) | {"autopilot": {"settings": settings, "log": log}}

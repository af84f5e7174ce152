"""What feature level 5 adds to an archive: JSON documents, also in unfinished transactions, indexes
on hashes and on documents, a size without eviction, and a continuous backup with its state."""

import json
import signal
import subprocess
from pathlib import Path

import kinds
from cluster import ENV, SHARDS, Cluster
from features import FAR, named
from level_4 import Level4

BOOKS, DOCUMENTS = "redis:book:", "redis:document:"
GENRES = ("fiction", "poetry", "history")
SEARCHES = [
    "FT.SEARCH books * SORTBY year LIMIT 0 100",
    "FT.SEARCH books '@title:run' SORTBY year DESC RETURN 1 title",
    "FT.SEARCH books '@genre:{poetry} @year:[1920 1940]' SORTBY year NOCONTENT",
    "FT.SEARCH books 'ismissing(@genre)' SORTBY year NOCONTENT DIALECT 2",
    "FT.SEARCH books '*=>[KNN 3 @v $p AS d]' PARAMS 2 p AAAAAAAA SORTBY d NOCONTENT DIALECT 2",
    "FT.AGGREGATE books * GROUPBY 1 @genre REDUCE SUM 1 @year AS sum SORTBY 2 @sum ASC",
    "FT.SEARCH documents * SORTBY n NOCONTENT LIMIT 0 100",
    "FT.SEARCH documents '@tag:{changed}' SORTBY n RETURN 1 n LIMIT 0 100",
    "FT.SEARCH documents '@text:größe @n:[0 25]' SORTBY n NOCONTENT LIMIT 0 100",
]


class Level5(Level4):
    """Also writes what only level 5 stores."""

    # Two more are committed with a document in group 2.
    UNFINISHED = ((6, 4), (2, 14))

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        redis = self.redis()
        redis.do("SELECT 15", "CONFIG SET maxmemory 2gb maxmemory-policy noeviction")
        self.settings += ["SELECT 15", "CONFIG GET maxmemory", "CONFIG GET maxmemory-policy"]
        self.redis().do(
            f"FT.CREATE books PREFIX 1 {BOOKS} SCHEMA title TEXT genre TAG INDEXMISSING"
            " year NUMERIC SORTABLE v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
            f"FT.CREATE dropped PREFIX 1 {BOOKS} SCHEMA title TAG",
        )
        (cluster.directory / "key").write_text("the key of a test, which protects nothing\n")

    def round(self, n: int) -> None:
        for shard in range(SHARDS):
            self.book(n, shard)
            self.documents(n, shard)
        if n == 2:
            # This index needs a backfill.
            self.redis().do(
                f"FT.CREATE documents ON JSON PREFIX 1 {DOCUMENTS} SCHEMA $.n AS n NUMERIC"
                " $.tags[*] AS tag TAG $.text AS text TEXT"
            )
        if n == 3:
            self.redis().do("FT.DROPINDEX dropped")
            # The groups keep the stamp of this archiver. Its archive is not kept.
            self.cut(self.cluster.directory / "earlier")
        super().round(n)

    def book(self, n: int, shard: int) -> None:
        """The one in shard 0 loses its genre in the next round, and that in shard 1 its entry."""
        key, number = named(shard, f"book-{n}", BOOKS), 10 * n + shard
        vector = f"AA{chr(0x30 + number)}AAAAA"
        self.redis().do(
            f"HSET {key} title '{'Running' if number % 3 else 'Walking'} dogs, part {number}'"
            f" genre {GENRES[number % 3]} year {1900 + number} v '{vector}'"
        )
        self.keys[0, key] = "hash"
        if n > 1 and shard < 2:
            earlier = named(shard, f"book-{n - 1}", BOOKS)
            self.redis().do([f"HDEL {earlier} genre", f"HSET {earlier} year never"][shard])

    def documents(self, n: int, shard: int) -> None:
        for paged, count in enumerate((kinds.SMALL, kinds.PAGED)):
            key = named(shard, f"json-{count}-{n}", DOCUMENTS)
            self.create(0, "json", key, count)
            self.redis().do(f"JSON.SET {key} $.n {10 * n + shard + paged / 2}")
            if n > 1 and shard == n % SHARDS:
                earlier = named(shard, f"json-{count}-{n - 1}", DOCUMENTS)
                self.redis().do(*kinds.change("json", earlier), f"PEXPIREAT {earlier} {FAR}")

    def leave_decided(self, n: int) -> None:
        super().leave_decided(n)
        redis, keys = self.redis(), [named(shard, f"decided-{n}", DOCUMENTS) for shard in (0, 1)]
        for place, key in enumerate(keys):
            self.create(0, "json", key, kinds.SMALL)
            redis.do(f"JSON.SET {key} $.n {100 * n + place}")
        redis.do("MULTI", *(f"""JSON.SET {key} $.tags '["changed"]'""" for key in keys), "EXEC")
        self.outcomes[f"JSON.MGET {' '.join(keys)} .tags[0]"] = '["changed" "changed"]'
        self.locked.add(keys[1])

    def cut(self, archive: Path) -> None:
        """Runs an archiver until it has made one cut."""
        cluster = self.cluster
        line = [str(cluster.programs / "kvctl"), "--ctrlers=" + ",".join(cluster.addresses(0))]
        line += ["archive", "run", str(archive), "--every=1h", "--json"]
        env = ENV | {"KV_ARCHIVE_KEY_FILE": str(cluster.directory / "key")}
        with subprocess.Popen(line, stdout=subprocess.PIPE, env=env) as archiver:
            assert archiver.stdout
            print("a cut:", json.loads(archiver.stdout.readline()))
            archiver.send_signal(signal.SIGINT)
            archiver.communicate()
        assert archiver.returncode == 0

    def record(self, into: Path) -> dict[str, object]:
        """The second cut of the archive has edits that undo a change of each long document."""
        recorded = super().record(into)
        documents = [key for _, key in self.keys if f"json-{kinds.PAGED}-" in key]
        for change in ("JSON.ARRINSERT {} $.all 0 1", "JSON.ARRPOP {} $.all 0"):
            self.redis().do(*map(change.format, documents))
            self.cut(into / "archive")
        (into / "key").write_bytes((self.cluster.directory / "key").read_bytes())
        searches = self.replies(SEARCHES)
        assert all(reply.startswith("[") and reply != "[0]" for _, reply in searches), searches
        return recorded | {"searches": searches + self.replies(["FT.SEARCH dropped *"])}

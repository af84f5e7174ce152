"""Writes of every kind, and all that a server holds."""

import random
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import redis

Command = tuple[object, ...]
SCRIPT = "redis.call('incr', KEYS[1]) return redis.call('rpush', KEYS[2], redis.call('get', KEYS[1]))"
READS: dict[bytes, Command] = {
    b"string": ("GET",),
    b"list": ("LRANGE", 0, -1),
    b"hash": ("HGETALL",),
    b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
    b"stream": ("XRANGE", "-", "+"),
}
RARE: list[list[Command]] = [[], [("SWAPDB", 1, 2)], [("SELECT", 2), ("FLUSHDB",), ("SELECT", 0)]]
LIBRARY = "#!lua name=shop\nredis.register_function('version', function() return %d end)"


def commands(draw: random.Random, count: int, has_fields: bool) -> list[Command]:
    """Some for one of a hundred hash tags. Strings have 100 000 names, and collections grow."""
    tag = f"{{{draw.randrange(100)}}}"
    own, member = f"{tag}k{draw.randrange(1000)}", f"m{draw.randrange(1000)}"
    kinds: list[Callable[[], list[Command]]] = [
        lambda: [("SET", own, f"{count:0>100}")],
        lambda: [("SET", own, count, "PX", draw.randrange(1, 5000))],
        lambda: [("SET", own, count, "EX", 86400)],
        lambda: [("PERSIST", own)],
        lambda: [("DEL", own)],
        lambda: [("INCR", f"{tag}n")],
        lambda: [("INCRBYFLOAT", f"{tag}f", 0.25)],
        lambda: [("APPEND", own, "x")],
        lambda: [("SETBIT", f"{tag}bits", draw.randrange(100_000), 1)],
        lambda: [("PFADD", f"{tag}seen", count), ("PFCOUNT", f"{tag}seen")],
        lambda: [("RPUSH", f"{tag}q", f"job {count:0>50}", count)],
        lambda: [("LMOVE", f"{tag}q", f"{tag}done", "LEFT", "RIGHT"), ("LTRIM", f"{tag}done", -200, -1)],
        lambda: [("HSET", f"{tag}h", member, count)],
        lambda: [("HINCRBY", f"{tag}h", member, 3)],
        lambda: [("SADD", f"{tag}s", member, count)],
        lambda: [("SPOP", f"{tag}s")],
        lambda: [("ZINCRBY", f"{tag}z", 1.5, member)],
        lambda: [("ZADD", f"{tag}z", count, count), ("ZPOPMIN", f"{tag}z")],
        lambda: [("XADD", f"{tag}x", "MAXLEN", "~", 500, "*", "n", count)],
        lambda: [
            ("XGROUP", "CREATE", f"{tag}x", "g", 0),
            ("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", f"{tag}x", ">"),
        ],
        lambda: [("MULTI",), ("DECR", f"{tag}a"), ("INCR", f"{tag}b"), ("EXEC",)],
        lambda: [("EVAL", SCRIPT, 2, f"{tag}ticket", f"{tag}tickets")],
        lambda: [("RENAME", own, f"{own}-renamed")],
    ]
    if has_fields:
        kinds.append(lambda: [("HPEXPIRE", f"{tag}h", draw.choice([2000, 86_400_000]), "FIELDS", 1, member)])
        kinds.append(lambda: [("HPERSIST", f"{tag}h", "FIELDS", 1, member)])
    return draw.choice(kinds)()


def send(client: Any, all_commands: list[Command]) -> None:
    pipeline = client.pipeline(transaction=False)
    pipeline.response_callbacks = {}
    for command in all_commands:
        pipeline.execute_command(*command)
    pipeline.execute(raise_on_error=False)


class Writer(threading.Thread):
    """Sends `rate` commands a second to each present master. A node of a cluster refuses those of others."""

    def __init__(self, masters: Callable[[], list[Any]], rate: int, has_databases: bool = True) -> None:
        super().__init__(daemon=True)
        self.masters, self.rate, self.has_databases = masters, rate, has_databases
        self.has_fields = has_fields(masters()[0])
        self.sent, self.stopped, self.began = 0, threading.Event(), time.monotonic()
        self.start()

    def run(self) -> None:
        draw = random.Random(1)
        while not self.stopped.wait(max(0, self.began + self.sent / self.rate - time.monotonic())):
            some = [one for n in range(100) for one in commands(draw, self.sent + n, self.has_fields)]
            if self.has_databases:
                some += [("SELECT", 1), ("INCR", f"k{draw.randrange(300)}"), ("SELECT", 0)]
                some += draw.choices(RARE, [400, 1, 1])[0]
            if draw.randrange(400) == 0:
                some.append(("FUNCTION", "LOAD", "REPLACE", LIBRARY % self.sent))
            try:
                for master in self.masters():
                    send(master, some)
            except redis.RedisError:
                time.sleep(0.05)
            self.sent += len(some)

    def stop(self) -> float:
        """Returns its rate."""
        self.stopped.set()
        self.join()
        return self.sent / (time.monotonic() - self.began)


def has_fields(client: Any) -> bool:
    return "hpexpire" in client.command()


def contents(client: Any, is_recent: bool) -> Iterator[tuple[bytes, object]]:
    """Each key of a database with its deadline and its value, by commands that kvctl does not use."""
    keys = sorted(set(client.scan_iter(count=1000)))
    for start in range(0, len(keys), 1000):
        some, pipeline = keys[start : start + 1000], client.pipeline(transaction=False)
        for key in some:
            pipeline.type(key).pexpiretime(key)
        replies = pipeline.execute()
        for key, kind in zip(some, replies[::2], strict=True):
            name, *rest = ("PFCOUNT",) if key.endswith(b"seen") else READS[kind]
            pipeline.execute_command(name, key, *rest)
        for key, kind, deadline, value in zip(some, replies[::2], replies[1::2], pipeline.execute(), strict=True):
            more: object = None
            if kind == b"hash" and is_recent:
                more = client.hpexpiretime(key, *sorted(value))
            elif kind == b"stream" and client.xinfo_groups(key):
                more = [one["message_id"] for one in client.xpending_range(key, "g", "-", "+", 1 << 30)]
            elif kind == b"zset":
                value = [(member, float(score)) for member, score in zip(value[::2], value[1::2], strict=True)]
            yield key, (deadline, set(value) if kind == b"set" else value, more)

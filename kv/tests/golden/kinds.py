"""Commands of Redis that fill, change and read a key of each kind."""

import json
from collections.abc import Iterator

COLLECTIONS = ("hash", "list", "set", "zset", "stream")
# Numbers of elements: in the key's row, in pages, and in a tree with two levels of inner pages.
SMALL, PAGED, DEEP = 6, 40, 600


def element(n: int) -> str:
    """Number 20 continues in pages of its own."""
    return f"e{n}".ljust(2500 if n == 20 else 8 if n < SMALL else 240, "x")


def fill(kind: str, key: str, count: int) -> Iterator[str]:
    if kind == "stream":
        yield from (f"XADD {key} {n + 1}-{n % 2} n {n} text {element(n)}" for n in range(count))
        yield f"XGROUP CREATE {key} workers 0"
        yield f"XGROUP CREATE {key} late $"
        yield f"XGROUP CREATECONSUMER {key} late idle"
        yield f"XREADGROUP GROUP workers ann COUNT 3 STREAMS {key} >"
        yield f"XREADGROUP GROUP workers bob COUNT {count // 3} STREAMS {key} >"
        return
    if kind == "json":
        elements = [{"n": n / 2, "text": element(n)} for n in range(count)]
        document = {"text": "größe", "tags": ["new", "json"], "none": None, "all": elements}
        yield f"JSON.SET {key} $ '{json.dumps(document)}'"
        return
    name = {"hash": "HSET", "list": "RPUSH", "set": "SADD", "zset": "ZADD"}[kind]
    for first in range(0, count, 100):
        words = [name, key]
        for n in range(first, min(count, first + 100)):
            words += [*{"hash": [f"f{n}"], "zset": [str(n // 2 - 1.5)]}.get(kind, []), element(n)]
        yield " ".join(words)


def change(kind: str, key: str) -> list[str]:
    return {
        "hash": [f"HDEL {key} f1", f"HSET {key} f2 '' größe 1", f"HINCRBYFLOAT {key} größe 0.25"],
        "list": [f"LPOP {key}", f"LSET {key} 1 ''", f"LINSERT {key} AFTER {element(4)} between"],
        "set": [f"SPOP {key} 2", f"SADD {key} 7 ''"],
        "zset": [f"ZPOPMIN {key}", f"ZINCRBY {key} 0.1 {element(2)}", f"ZADD {key} -inf low"],
        "json": [f"JSON.ARRPOP {key} $.all 1", f"""JSON.ARRAPPEND {key} $.tags '"changed"'"""],
        "stream": [
            f"XACK {key} workers 1-0",
            f"XCLAIM {key} workers bob 0 2-1",
            f"XDEL {key} 3-0",
            f"XADD {key} * id automatic",
        ],
    }[kind]


def read(kind: str, key: str) -> list[str]:
    """Reads all of it. No reply depends on the time of day."""
    return [f"TYPE {key}", f"PEXPIRETIME {key}"] + {
        "string": [f"GET {key}"],
        "sparse": [f"STRLEN {key}", f"BITCOUNT {key}", f"BITPOS {key} 1", f"GETRANGE {key} -4 -1"],
        "timed": [f"HLEN {key}", f"HGETALL {key}", f"HPEXPIRETIME {key} FIELDS 4 f0 f1 f2 f3"],
        "hash": [f"HLEN {key}", f"HGETALL {key}", f"HGET {key} f5"],
        "list": [f"LLEN {key}", f"LRANGE {key} 0 -1", f"LINDEX {key} 30"],
        "set": [f"SCARD {key}", f"SMEMBERS {key}", f"SISMEMBER {key} {element(5)}"],
        "zset": [f"ZCARD {key}", f"ZRANGE {key} 0 -1 WITHSCORES", f"ZRANK {key} {element(5)}"],
        "json": [f"JSON.GET {key}", f"JSON.ARRLEN {key} $.all", f"JSON.GET {key} $.all[-1].n"],
        "stream": [f"XINFO STREAM {key} FULL COUNT 0", f"XPENDING {key} workers"],
    }[kind]


def change_and_undo(kind: str, key: str) -> list[str]:
    """New pages and collections must not take the numbers of those that are there."""
    new = "new".ljust(1200, "y")
    return [f"COPY {key} {key}-copy", f"DEL {key}-copy"] + {
        "hash": [f"HSET {key} new {new}", f"HDEL {key} new"],
        "list": [f"LPUSH {key} {new}", f"LPOP {key}"],
        "set": [f"SADD {key} {new}", f"SREM {key} {new}"],
        "zset": [f"ZADD {key} 3 {new}", f"ZREM {key} {new}"],
        "json": [f"""JSON.SET {key} $.new '"{new}"'""", f"JSON.DEL {key} $.new"],
        "stream": [f"XGROUP CREATE {key} new 0", f"XGROUP DESTROY {key} new"],
    }[kind]

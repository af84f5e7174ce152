"""Successes a second against offered load, on two groups of three.

Each kind of load first finds the rate that saturates the cluster, with 300 clients that await their replies. Then
up to 12 000 connections offer multiples of that rate, each with one request at a time. It exits with 1 if a rate
falls below 70 % of the best, if a command gets UNKNOWN, if a leader changes, or if a lone request is still slow 5 s
after the load.
"""

import json
import random
import select
import struct
import sys
import time
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from connections import Cluster, Connection, arguments, encode, started

SCRIPT = """local t = os.clock() while os.clock() - t < 0.001 do string.rep('x', 2000) end
redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])"""
FACTORS = (0.5, 1, 2, 10)
COLOURS = ("#1f77b4", "#d95f02", "#1b9e77", "#7570b3", "#e7298a", "#a6761d", "#666666")
VECTORS = [struct.pack("<128f", *(random.gauss(0, 1) for _ in range(128))) for _ in range(500)]


@dataclass
class Load:
    request: Callable[[int], bytes]
    # Those of the replies to a request that succeeds.
    lines: int = 1
    # The commands in a request that count. If there are several, each has one line.
    commands: int = 1


def loads(cluster: Cluster) -> dict[str, Load]:
    link = Connection(cluster)
    digest = link.ask("SCRIPT", "LOAD", SCRIPT)
    assert isinstance(digest, bytes)
    vector = ["VECTOR", "FLAT", "6", "TYPE", "FLOAT32", "DIM", "128", "DISTANCE_METRIC", "COSINE"]
    link.must([["FT.CREATE", "i", "PREFIX", 1, "d:", "SCHEMA", "v", *vector]])
    for batch in range(20):
        link.must([["HSET", f"d:{batch}:{n}", "v", one] for n, one in enumerate(VECTORS)])
    link.must([["SET", f"{{{n}}}large", random.randbytes(4 << 20)] for n in range(4)])
    link.must([["SADD", f"{{{n}}}{k}", *(f"{k}{m}" for m in range(2000))] for n in range(4) for k in "st"])
    multi, end, nearest = encode("MULTI"), encode("EXEC"), ("FT.SEARCH", "i", "*=>[KNN 10 @v $p]", "PARAMS", 2, "p")
    return {
        "SET in pipelines of 50": Load(lambda n: encode("SET", f"key:{n}", "v" * 100) * 50, 50, 50),
        "MULTI across groups": Load(lambda n: multi + b"".join(encode("INCR", f"{k}:{n}") for k in "mnop") + end, 10),
        "scripts on hot keys": Load(lambda n: encode("EVALSHA", digest, 2, f"a{n % 20}", f"b{n % 19}")),
        "scripts on separate keys": Load(lambda n: encode("EVALSHA", digest, 2, f"c{n}", f"e{n}")),
        "searches": Load(lambda n: encode(*nearest, VECTORS[n % 500], "NOCONTENT", "DIALECT", 2), 22),
        "unions of 4 000 members": Load(lambda n: encode("SUNIONSTORE", *(f"{{{n % 4}}}{k}" for k in (n % 28, *"st")))),
        "COPY of 4 MiB": Load(lambda n: encode("COPY", f"{{{n % 4}}}large", f"{{{n % 4}}}copy{n % 28}", "REPLACE")),
    }


def offer(links: list[Connection], load: Load, rate: float | None, seconds: float) -> tuple[float, float, Counter[str]]:
    """Without a rate, each connection sends as soon as it has its reply. Returns the commands and the successes a
    second, and the first words of the errors."""
    by_number = {link.socket.fileno(): (link.socket, load.request(n)) for n, link in enumerate(links)}
    poller, idle, errors = select.epoll(), deque(by_number), Counter[str]()
    for number in by_number:
        poller.register(number, select.EPOLLIN)
    busy: dict[int, bytes] = {}
    began, sent, done = time.monotonic(), 0, 0
    while (elapsed := time.monotonic() - began) < seconds or busy:
        due = len(idle) if rate is None else min(len(idle), int(rate * elapsed / load.commands) - sent, 500)
        for _ in range(due if elapsed < seconds else 0):
            number = idle.popleft()
            by_number[number][0].sendall(by_number[number][1])
            busy[number], sent = b"", sent + 1
        for number, _ in poller.poll(0.002):
            if not (more := by_number[number][0].recv(65536)):
                sys.exit("a connection was closed")
            busy[number] += more
            *lines, rest = busy[number].split(b"\r\n")
            failed = [line[1:].split()[0].decode() for line in lines if line.startswith(b"-")]
            if rest or len(lines) < load.lines and not (failed and load.commands == 1):
                continue
            errors.update(failed)
            done += (load.commands - len(failed)) * (elapsed < seconds)
            del busy[number]
            idle.append(number)
    poller.close()
    return sent * load.commands / seconds, done / seconds, errors


def terms(cluster: Cluster) -> list[int]:
    groups = json.loads(cluster.ctl("status", "--json").stdout)["groups"]
    return [member["term"] for group in groups for member in group["members"]]


def recovery(link: Connection, load: Load, usual: float, since: float) -> float:
    """Seconds from the end of a load until one client has half of its `usual` rate again, or 30."""
    while (elapsed := time.monotonic() - since) < 30 and offer([link], load, None, 0.3)[1] < usual / 2:
        pass
    return elapsed


def chart(shares: dict[str, list[float]]) -> str:
    """An SVG with a line for each load: its successes at each of FACTORS, as a share of its saturating rate."""
    top = max(1.5, *(share for row in shares.values() for share in row))
    xs = [70 + 130 * place for place in range(len(FACTORS))]
    parts = ['<rect width="700" height="320" fill="white"/>']
    for tick in range(int(top * 2) + 1):
        y = 270 - 240 * tick / 2 / top
        parts += [f'<path d="M70 {y:.0f}H460" stroke="#ddd"/><text x="20" y="{y + 4:.0f}">{50 * tick} %</text>']
    parts += [f'<text x="{x}" y="290" text-anchor="middle">{factor}×</text>' for x, factor in zip(xs, FACTORS)]
    parts += ['<text x="20" y="16">Successes, as a share of the rate of 300 clients</text>']
    parts += ['<text x="265" y="310" text-anchor="middle">Offered load, as a multiple of that rate</text>']
    for place, ((name, row), colour) in enumerate(zip(shares.items(), COLOURS)):
        points = " ".join(f"{x},{270 - 240 * share / top:.0f}" for x, share in zip(xs, row))
        parts += [f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="2"/>']
        parts += [f'<text x="490" y="{60 + 24 * place}" fill="{colour}">{name}</text>']
    head = '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 700 320" font-family="sans-serif" font-size="13">'
    return "\n".join([head, *parts, "</svg>\n"])


def main() -> None:
    parser = arguments(__doc__)
    parser.add_argument("--seconds", default=8, type=float, help="of each rate")
    parser.add_argument("--connections", default=12_000, type=int)
    parser.add_argument("--only", nargs="+", help="parts of the names of loads")
    parser.add_argument("--chart", type=Path, help="an SVG file to write")
    args, shares, is_good = parser.parse_args(), {}, True
    with started(args, 2) as cluster:
        all_loads = loads(cluster)
        links = [Connection(cluster, 1 + n % 2, 1 + n % 3) for n in range(args.connections)]
        for name, load in all_loads.items():
            if args.only and not any(part in name for part in args.only):
                continue
            offer(links[:6], load, None, 1)
            alone, before = offer(links[:1], load, None, 1)[1], terms(cluster)
            saturating = offer(links[:300], load, None, args.seconds / 2)[1]
            print(f"{name}: {saturating:.0f} a second with 300 clients", flush=True)
            rates = []
            for factor in FACTORS:
                end = time.monotonic() + args.seconds
                offered, rate, errors = offer(links, load, factor * saturating, args.seconds)
                back = recovery(links[0], load, alone, end)
                print(f"  {factor}×: {offered:.0f} sent, {rate:.0f} done, normal after {back:.1f} s, {dict(errors)}", flush=True)
                rates.append(rate)
                is_good &= "UNKNOWN" not in errors and back <= 5
            best, is_steady = max(saturating, *rates), terms(cluster) == before
            kept = min(rate / min(best, factor * saturating) for rate, factor in zip(rates, FACTORS) if factor > 1)
            print(f"  keeps {kept:.0%} of its best rate{'' if is_steady else ', and a leader has changed'}", flush=True)
            shares[name], is_good = [rate / saturating for rate in rates], is_good and kept >= 0.7 and is_steady
    if args.chart:
        args.chart.write_text(chart(shares))
    sys.exit(not is_good)


if __name__ == "__main__":
    main()

"""Python clients with their default settings increment counters, as stops.py tells them to."""

import sys
import threading
import time
from contextlib import ExitStack
from typing import Any

from python import Coredis, Glide, Redis

KINDS = {"redis-py": Redis, "coredis": Coredis, "valkey-glide": Glide}
# Counters of each client: enough for every shard to have one.
KEYS = 40
PIPELINE = 5


def say(*words: object) -> None:
    sys.stdout.write(" ".join(" ".join(map(str, words)).split())[:300] + "\n")
    sys.stdout.flush()


def increment(name: str, client: Any, number: int) -> bool:
    """One command or pipeline. Returns whether the client is worth keeping."""
    key = f"defaults:{name}:{number % KEYS}"
    count = PIPELINE if number % 7 == 0 else 1
    try:
        value = max(client.pipeline(key, count)) if count > 1 else client.incr(key)
    except Exception as error:  # noqa: BLE001 (each library has errors of its own)
        late = "timeout" in type(error).__name__.lower()
        say(name, "timeout" if late else "error", key, count, f"{type(error).__name__}: {error}")
        return late
    say(name, "value", key, count, value)
    return True


def work(name: str, address: str, done: threading.Event) -> None:
    kind, port = name.split("@")
    number = 0
    while not done.is_set():
        try:
            with ExitStack() as stack:
                client = KINDS[kind](stack, address, port == "cluster", defaults=True)
                while not done.wait(0.005):
                    number += 1
                    if not increment(name, client, number):
                        break
        except Exception as error:  # noqa: BLE001 (it could not connect or close: no command is concerned)
            say(name, "unconnected", "-", 0, f"{type(error).__name__}: {error}")
            time.sleep(0.1)


def main() -> None:
    done = threading.Event()
    for line in sys.stdin:
        name, address = line.split()
        if name.split("@")[0] in KINDS:
            threading.Thread(target=work, args=(name, address, done)).start()
    done.set()


main()

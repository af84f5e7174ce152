"""Clients with their default settings work while servers are stopped with SIGTERM and shards move.

Nothing may take effect twice, and nothing that was acknowledged may be lost. On the proxy port a client that sends
commands again sees no error, and any other client at most one for each connection that a server has closed.

The programs that have the clients read lines of "LIBRARY@PORT ADDRESS", and work until their input ends. For each
command or pipeline they print "LIBRARY@PORT WHAT KEY INCREMENTS TEXT". WHAT is "value", "error" or "timeout";
"unconnected" tells of a failure that concerns no command.
"""

import json
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from balancer import Balancer

PROXY = ["redis-py", "coredis", "valkey-glide", "redis-rs", "redis-rs-async", "fred"]
CLUSTER = ["redis-py", "coredis", "valkey-glide", "redis-rs", "fred"]
# They send a command again after a closed connection, and a pipeline.
REPEAT_COMMANDS = {"redis-py", "coredis"}
REPEAT_PIPELINES = {"redis-py"}
# They give up after 250 and 500 ms, which is less than a change of leader or a move may take.
IMPATIENT = {"valkey-glide", "redis-rs-async"}
# The group whose proxy ports are used, and whose members are stopped in turn.
GROUP = 1
# Time for every client to get replies again, seconds.
PATIENCE = 60


@dataclass
class Client:
    """What one client has reported."""

    library: str
    # None: it uses the cluster port.
    balancer: Balancer | None
    reports: Counter[str] = field(default_factory=Counter)
    # For each key the last value, and the increments whose outcome the client does not know.
    values: Counter[str] = field(default_factory=Counter)
    unknown: Counter[str] = field(default_factory=Counter)
    last_failure: str = ""
    wrong: list[str] = field(default_factory=list)

    def take(self, what: str, key: str, count: int, text: str) -> None:
        self.reports[what] += 1
        if what == "value":
            self.compare(key, int(text), self.values[key] + count)
            return
        self.last_failure = text
        if what == "unconnected":
            return
        self.unknown[key] += count
        repeats = self.library in (REPEAT_PIPELINES if count > 1 else REPEAT_COMMANDS)
        allowed = self.library in IMPATIENT if what == "timeout" else not repeats
        if self.balancer and not allowed:
            self.wrong.append(f"failed: {text}")

    def compare(self, key: str, value: int, least: int) -> None:
        if value < least:
            self.wrong.append(f"lost: {key} is {value}, and {least} were acknowledged")
        elif value > least + self.unknown[key]:
            self.wrong.append(f"applied twice: {key} is {value}, not {least}")
        else:
            self.unknown[key] -= value - least
        self.values[key] = value

    def conclude(self, name: str, cluster: Any) -> bool:
        """Prints what it has seen. Returns whether something was wrong."""
        for key in sorted(self.values | self.unknown):
            self.compare(key, int(cluster.ctl("get", key).stdout or 0), self.values[key])
        errors = self.reports["error"]
        line = f"{name}: {self.reports['value']} replies, {errors} errors, {self.reports['timeout']} timeouts"
        if self.balancer:
            line += f", {self.balancer.closed} closed connections"
            if errors > self.balancer.closed:
                self.wrong.append("more errors than closed connections")
            if not self.balancer.closed:
                self.wrong.append("no stop has met it")
        print(f"{line}, {len(self.wrong)} wrong")
        for what in self.wrong[:5]:
            print(f"  {what}")
        if self.last_failure:
            print(f"  last failure: {self.last_failure}")
        return bool(self.wrong)


def follow(lines: Iterable[str], clients: dict[str, Client]) -> None:
    for line in lines:
        # valkey-glide writes its log there too.
        if line.split(" ")[0] not in clients:
            continue
        name, what, key, count, text = line.rstrip().split(" ", 4)
        clients[name].take(what, key, int(count), text)


def progress(clients: dict[str, Client]) -> None:
    """Waits until every client has got some more replies."""
    wanted = {name: client.reports["value"] + 50 for name, client in clients.items()}
    end = time.monotonic() + PATIENCE
    while behind := [name for name, client in clients.items() if client.reports["value"] < wanted[name]]:
        if time.monotonic() > end:
            seen = [f"{name}: {dict(clients[name].reports)}, {clients[name].last_failure}" for name in behind]
            sys.exit("\n".join([f"no progress in {PATIENCE} s", *seen]))
        time.sleep(0.1)


def disturb(cluster: Any, servers: list[str], clients: dict[str, Client], count: int) -> None:
    """Stops the server that the clients of the proxy port are connected to, and moves a shard, by turns."""
    for number in range(count):
        progress(clients)
        servers[:] = servers[1:] + servers[:1]
        cluster.kill(GROUP, number % 3 + 1, "TERM")
        progress(clients)
        owners = json.loads(cluster.ctl("status", "--json").stdout)["config"]["shards"]
        shard = number * len(owners) // count
        target = owners[shard] % 3 + 1
        moved = cluster.ctl("move", shard, target)
        print(f"move {shard} to group {target}: {moved.stdout.strip() or moved.stderr.strip()}", flush=True)
    progress(clients)


def run(cluster: Any, programs: list[list[str]], count: int) -> bool:
    """Returns whether something was wrong."""
    servers = [cluster.address(GROUP, member, 2000) for member in (1, 2, 3)]
    clients = {f"{library}@proxy": Client(library, Balancer(servers)) for library in PROXY}
    clients |= {f"{library}@cluster": Client(library, None) for library in CLUSTER}
    seed = cluster.address(GROUP + 1, 1, 1000)
    orders = "".join(f"{name} {c.balancer.address if c.balancer else seed}\n" for name, c in clients.items())
    running = [subprocess.Popen(p, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) for p in programs]
    readers = [threading.Thread(target=follow, args=(p.stdout, clients), daemon=True) for p in running]
    inputs = [process.stdin for process in running if process.stdin]
    try:
        for reader, pipe in zip(readers, inputs, strict=True):
            reader.start()
            pipe.write(orders)
            pipe.flush()
        disturb(cluster, servers, clients, count)
        for pipe in inputs:
            pipe.close()
        failed = [process.wait(PATIENCE) != 0 for process in running]
        for reader in readers:
            reader.join()
    finally:
        for process in running:
            process.kill()
    failed += [client.conclude(name, cluster) for name, client in clients.items()]
    return any(failed)

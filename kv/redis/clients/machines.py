"""Runs `holdfast start` on machines that are network namespaces, in a network of its own.

growth:   one machine grows to six and loses two disks, while writers use one address.
founding: three empty machines found a cluster, and two emptied ones found no second one.
costs:    measures a machine alone: the time to its first write, and its use of the processor when idle.
"""

import argparse
import itertools
import json
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from balancer import Balancer
from namespaces import (
    NAME,
    PATIENCE,
    REDIS_PORT,
    Failure,
    Machine,
    Network,
    NotYet,
    Redis,
    children,
    kill_with_children,
    require,
    run,
    stat,
    until,
)

SECURED = ["--certs", "certs", "--password-file", "pw", "--tls-host", NAME]
# A key that is written once. A machine that answers without it serves a second cluster.
MARKER = "marker"


class RoundRobin(Balancer):
    """Passes connections to the running and the stopped machines in turn, without health checks."""

    turns = itertools.count()

    def serve(self, client: socket.socket) -> None:
        first = next(self.turns) % len(self.servers)
        with client:
            for host in self.servers[first:] + self.servers[:first]:
                with suppress(OSError), socket.create_connection((host, REDIS_PORT), timeout=0.3) as server:
                    server.settimeout(None)
                    self.connect(client, server)
                    return


class Writers:
    """Clients that set unique keys and count up, all at the address of one balancer."""

    def __init__(self, network: Network, machines: Sequence[Machine]) -> None:
        self.network, self.balancer = network, RoundRobin([machine.ip for machine in machines])
        self.address = (NAME, self.balancer.listener.getsockname()[1])
        # Keys that are written no more, each with the values that it may have.
        self.written: list[tuple[str, set[str | None]]] = []
        self.acknowledged: list[float] = []
        self.unknown: list[str] = []
        self.failures: list[str] = []
        self.stopping = threading.Event()
        until("the first write", self.mark)
        self.threads = [threading.Thread(target=self.write, args=(number,)) for number in range(4)]
        network.stack.callback(self.stop)
        for thread in self.threads:
            thread.start()

    def mark(self) -> None:
        with self.network.redis(self.address) as redis:
            redis.ask("SET", MARKER, "set")

    @contextmanager
    def connect(self, address: tuple[str, int]) -> Iterator[Redis]:
        with self.network.redis(address) as redis:
            require(redis.ask("GET", MARKER) == "set", f"a cluster without the first key serves at {address}")
            yield redis

    def write(self, writer: int) -> None:
        for connection in itertools.count():
            try:
                with self.connect(self.address) as redis:
                    self.write_some(redis, f"{writer}:{connection}")
            except (NotYet, OSError):
                pass
            except Failure as failure:
                self.failures.append(str(failure))
            if self.stopping.wait(0.05):
                return

    def write_some(self, redis: Redis, name: str) -> None:
        """Each connection has its own counter, so at most one INCR of it has an unknown outcome."""
        counter, sent, counted = f"count:{name}", 0, 0
        try:
            while sent < 20 and not self.stopping.wait(0.02):
                key = f"key:{name}:{sent}"
                require(redis.ask("SET", key, key) == "OK", f"SET {key} has another reply than OK")
                self.written.append((key, {key}))
                sent += 1
                reply = redis.ask("INCR", counter)
                require(reply == str(sent), f"INCR number {sent} of {counter} has returned {reply}")
                counted = sent
                self.acknowledged.append(time.monotonic())
        except (NotYet, OSError) as error:
            self.unknown.append(str(error))
            raise
        finally:
            self.written.append((counter, {str(count) if count else None for count in (counted, sent)}))

    def check_written(self) -> None:
        written = list(self.written)
        with self.connect(self.address) as redis:
            for at in range(0, len(written), 500):
                batch = written[at : at + 500]
                values = redis.ask("MGET", *(key for key, _ in batch))
                for (key, allowed), value in zip(batch, values, strict=True):
                    require(value in allowed, f"{key} is {value}: expected one of {allowed}")

    def check_all_serve(self) -> None:
        for machine in self.network.running():
            machine.check_runs()
            with self.connect((machine.ip, REDIS_PORT)) as redis:
                redis.ask("SET", machine.name, "serves")

    def check(self) -> None:
        """Writes go on, none is lost or doubled, and every running machine serves the one cluster."""
        goal = len(self.acknowledged) + 40
        until("writes go on", lambda: require(self.failures or len(self.acknowledged) >= goal, str(self.unknown[-1:]), NotYet))
        require(not self.failures, "; ".join(self.failures[:5]))
        until("all machines serve", self.check_all_serve)
        until("all writes are read", self.check_written)
        until("all machines know the cluster", self.network.check_one_cluster)

    @contextmanager
    def step(self, title: str) -> Iterator[None]:
        acknowledged, unknown, since = len(self.acknowledged), len(self.unknown), time.monotonic()
        with step(title):
            yield
            self.check()
            times = sorted([since, *self.acknowledged[acknowledged:]])
            pause = max(later - earlier for earlier, later in itertools.pairwise(times))
            print(f"   {2 * (len(times) - 1)} writes, {len(self.unknown) - unknown} unknown outcomes, longest pause {pause:.1f} s")

    def stop(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def finish(self) -> None:
        self.stop()
        require(not self.failures, "; ".join(self.failures[:5]))
        until("all writes are read", self.check_written)
        print(f"\nall {len(self.written)} keys have their values")


@contextmanager
def step(title: str) -> Iterator[None]:
    print(f"\n== {title}")
    since = time.monotonic()
    yield
    print(f"   {time.monotonic() - since:.1f} s")


def await_whole(operator: Machine, groups: int) -> None:
    """Waits until the controllers and each group have three voters on three running machines, and no shard moves."""

    def check() -> None:
        status = json.loads(operator.type("status", "--json"))
        require(len(status["groups"]) == groups, f"there are {len(status['groups'])} groups", NotYet)
        running = {machine.name for machine in operator.network.running()}
        for members in [status["ctrlers"], *(group["members"] for group in status["groups"])]:
            voters = {it["address"].split(":")[0] for it in members if "role" in it and not it["not_voting"]}
            require(len(members) == len(voters & running) == 3, f"a group has {members}", NotYet)
        for group in status["groups"]:
            states = {shard["state"] for shard in group["shards"] or ()}
            require(states == {"serving"}, f"the shards of group {group['group']} are {states}", NotYet)

    until("all groups are whole", check, pause=0.5)


def check_healthy(operator: Machine) -> None:
    # All machines share a kernel, a disk and the processors, and no spare is left.
    excused = {"host", "autopilot", "sync", "link", "overload", "disk"}
    findings = json.loads(operator.type("doctor", "--json", codes=(0, 1)))["findings"]
    require(all(finding["check"] in excused for finding in findings), str(findings), NotYet)


def start_all(machines: Sequence[Machine], flags: Sequence[str]) -> None:
    for machine in machines:
        machine.start(flags)
    for machine in machines:
        machine.await_ready()


def growth(network: Network) -> None:
    db1, db2, db3, db4, db5, db6, db7, clone = network.add(*(f"db{number}" for number in range(1, 9)))
    common = ["--join", "db1,db2,db3", *SECURED]
    with step("one machine runs alone"):
        start_all([db1], ["--bind", "*", *SECURED])
        writers = Writers(network, network.machines)
        writers.check()
    with writers.step("it grows to three"):
        db1.stop()
        start_all([db1, db2, db3], common)
        await_whole(db2, groups=1)
    with writers.step("three more machines serve as spares"):
        start_all([db4, db5, db6], common)
        await_whole(db6, groups=1)
    with writers.step("they form a second group"):
        db4.type("group", "add")
        await_whole(db5, groups=2)
    with writers.step("the founder is emptied, and a seventh machine starts"):
        db1.kill()
        shutil.rmtree(db1.data)
        start_all([db7, db1], common)
        await_whole(db1, groups=2)
    with writers.step("a machine dies for good, and is replaced"):
        db2.unplug()
        db7.type("drain", "db2")
        await_whole(db3, groups=2)
    with writers.step("all are restarted in turn"):
        for machine in network.running():
            machine.stop()
            if machine is db3:
                shutil.copytree(db3.data, clone.data)
            start_all([machine], common)
        await_whole(db4, groups=2)
    with writers.step("a clone exits"):
        identities = {path: path.read_bytes() for path in clone.data.glob("*/IDENTITY")}
        clone.start(common)
        assert clone.supervisor
        code, clone.supervisor = clone.supervisor.wait(PATIENCE), None
        require(code > 0 and "is a copy of the one with which db3 runs" in clone.said(), f"the clone has ended with {code}")
        # A server counts each of its starts in this file.
        require(identities and all(path.read_bytes() == was for path, was in identities.items()), "the clone has started a server")
        await_whole(db3, groups=2)
    with writers.step("the other commands need no addresses"):
        db5.type("upgrade", "finish")
        db6.type("backup", "monday")
        db6.type("backup", "verify", "monday")
        until("the doctor finds nothing", lambda: check_healthy(db1))
        db7.type("status")
    writers.finish()


def founding(network: Network) -> None:
    *emptied, third = machines = network.add("new1", "new2", "new3")
    common = ["--join", "new1,new2,new3", *SECURED]
    with step("three empty machines found a cluster"):
        start_all(machines, common)
        writers = Writers(network, machines)
        writers.check()
        await_whole(third, groups=1)
        writers.finish()
    with step("two are emptied while the third is down, and wait for it"):
        for machine in machines:
            machine.kill()
        for machine in emptied:
            shutil.rmtree(machine.data)
            machine.start(common)
        for machine in emptied:
            machine.says("waiting: new3 must answer")
        time.sleep(5)
        for machine in emptied:
            machine.check_runs()
            require(not (machine.data / "MACHINE").exists(), f"{machine.name} has decided without new3")
            with socket.socket() as probe:
                require(probe.connect_ex((machine.ip, REDIS_PORT)), f"{machine.name} has opened its Redis port")
    with step("the third returns, and they join its cluster"):
        third.start(common)
        for machine in emptied:
            machine.says("joining cluster")
        network.check_one_cluster()


def first_write() -> None:
    with socket.create_connection(("127.0.0.1", REDIS_PORT), timeout=10) as stream:
        redis = Redis(stream)
        with redis.replies:
            redis.ask("SET", "first", "write")


@contextmanager
def alone(holdfast: Path) -> Iterator[tuple[int, float]]:
    """Runs a plain `holdfast start`. Yields its process id, and the seconds to its first acknowledged write."""
    with tempfile.TemporaryDirectory(prefix="holdfast-costs-") as home:
        since = time.monotonic()
        supervisor = subprocess.Popen([holdfast, "start"], cwd=home, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

        def check() -> None:
            require(supervisor.poll() is None, f"`holdfast start` has ended with {supervisor.returncode}")
            first_write()

        try:
            until("the first write", check, pause=0.005)
            yield supervisor.pid, time.monotonic() - since
        finally:
            kill_with_children(supervisor)


def costs(holdfast: Path) -> None:
    with step("from the start of the program to its first acknowledged write"):
        times = []
        for _ in range(10):
            with alone(holdfast) as (_, seconds):
                times.append(seconds)
        print(f"   median {statistics.median(times):.3f} s, from {min(times):.3f} to {max(times):.3f} s")
    with step("the use of a processor when idle"), alone(holdfast) as (supervisor, _):
        time.sleep(5)
        pids = [supervisor, *children(supervisor)]
        require(len(pids) == 3, f"expected a supervisor and two servers: {pids}")

        def used() -> list[float]:
            return [sum(map(int, stat(pid)[11:13])) / os.sysconf("SC_CLK_TCK") for pid in pids]

        before, since = used(), time.monotonic()
        time.sleep(30)
        shares = [(now - was) / (time.monotonic() - since) for now, was in zip(used(), before, strict=True)]
        print(f"   {sum(shares):.2%} of a core: supervisor {shares[0]:.2%}, servers {shares[1]:.2%} and {shares[2]:.2%}")


def in_network(scenario: Callable[[Network], None], holdfast: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="holdfast-machines-") as directory, ExitStack() as stack:
        network = Network(holdfast, Path(directory), stack)
        try:
            scenario(network)
        except Exception:
            network.print_logs()
            raise


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--holdfast", type=Path, required=True, help="the program")
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: growth founding")
    args = parser.parse_args()
    parts, scenarios = args.parts or ["growth", "founding"], {"growth": growth, "founding": founding}
    if not set(parts) <= {*scenarios, "costs"}:
        parser.error("expected some of: growth founding costs")
    if "OWN_NETWORK" not in os.environ:
        kept = {name: value for name, value in os.environ.items() if not name.startswith(("HOLDFAST_", "KV_", "CTRLER_", "RUST_LOG"))}
        os.execvpe("unshare", ["unshare", "-rnm", sys.executable, "-u", *sys.argv], {**kept, "OWN_NETWORK": "1"})
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    run("ip", "link", "set", "lo", "up")
    holdfast, since = args.holdfast.resolve(), time.monotonic()
    try:
        for part in parts:
            if part in scenarios:
                in_network(scenarios[part], holdfast)
            else:
                costs(holdfast)
    except (Failure, subprocess.SubprocessError) as failure:
        sys.exit(f"\nFAILED: {failure}")
    print(f"\npassed in {time.monotonic() - since:.0f} s")


if __name__ == "__main__":
    main()

"""Machines that are network namespaces on one bridge, and run `holdfast start`."""

import http.client
import os
import re
import secrets
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

# The name under which clients know every cluster.
NAME = "redis.test"
SUBNET = "192.0.2"
REDIS_PORT, HTTP_PORT = 6379, 10000
# Seconds. The autopilot watches a spare for a minute before a repair uses it.
PATIENCE = 150


class Failure(Exception):
    """A check has failed."""


class NotYet(Failure):
    """A check has failed, and may pass later."""


def require(holds: object, otherwise: str, kind: type[Failure] = Failure) -> None:
    if not holds:
        raise kind(otherwise)


def until(what: str, check: Callable[[], object], pause: float = 0.2) -> None:
    """Repeats a check for as long as it raises NotYet, or a connection fails."""
    end = time.monotonic() + PATIENCE
    while True:
        try:
            check()
            return
        except (NotYet, OSError, http.client.HTTPException) as error:
            require(time.monotonic() < end, f"not within {PATIENCE} s: {what}: {error}")
        time.sleep(pause)


def run(*command: object) -> None:
    subprocess.run(list(map(str, command)), check=True)


def stat(pid: int) -> list[str]:
    """The fields of /proc/PID/stat from the third on, or none if the process is gone."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()
    return []


class Redis:
    """A connection that speaks RESP2. An error reply raises NotYet."""

    def __init__(self, stream: socket.socket) -> None:
        self.stream, self.replies = stream, stream.makefile("rb")

    def ask(self, *words: str) -> Any:
        parts = [f"*{len(words)}", *(f"${len(word)}\r\n{word}" for word in words), ""]
        self.stream.sendall("\r\n".join(parts).encode())
        return self.reply()

    def reply(self) -> Any:
        line = self.replies.readline().decode()
        require(line.endswith("\r\n"), "the connection is closed", NotYet)
        kind, rest = line[0], line[1:-2]
        require(kind != "-", rest, NotYet)
        if kind == "*":
            return [self.reply() for _ in range(int(rest))]
        if kind == "$" and rest != "-1":
            value = self.replies.read(int(rest) + 2)
            require(len(value) == int(rest) + 2, "the connection is closed", NotYet)
            return value[:-2].decode()
        return None if kind == "$" else rest


class Network:
    """A bridge with its machines, and what the operator copies to each: an authority and a password."""

    def __init__(self, holdfast: Path, directory: Path, stack: ExitStack) -> None:
        self.holdfast, self.directory, self.stack = holdfast, directory, stack
        self.machines: list[Machine] = []
        self.password = secrets.token_hex(16)
        (directory / "pw").write_text(f"{self.password}\n")
        subprocess.run([holdfast, "certs", "init"], cwd=directory, check=True, stdout=subprocess.DEVNULL)
        self.tls = ssl.create_default_context(cafile=directory / "certs/ca.crt")
        self.hosts = directory / "hosts"
        self.hosts.write_text(f"127.0.0.1 localhost {NAME}\n")
        run("mount", "--bind", self.hosts, "/etc/hosts")
        stack.callback(run, "umount", "--lazy", "/etc/hosts")
        run("ip", "link", "add", "name", "switch", "up", "type", "bridge")
        stack.callback(run, "ip", "link", "delete", "switch")
        run("ip", "address", "add", f"{SUBNET}.254/24", "dev", "switch")

    def add(self, *names: str) -> list["Machine"]:
        for name in names:
            self.machines.append(Machine(self, name, f"{SUBNET}.{len(self.machines) + 1}"))
        return self.machines[-len(names) :]

    def secure(self, address: tuple[str, int]) -> socket.socket:
        with socket.create_connection(address, timeout=10) as plain:
            return self.tls.wrap_socket(plain, server_hostname=NAME)

    @contextmanager
    def redis(self, address: tuple[str, int]) -> Iterator[Redis]:
        with self.secure(address) as stream:
            redis = Redis(stream)
            with redis.replies:
                redis.ask("AUTH", self.password)
                yield redis

    def running(self) -> list["Machine"]:
        return [machine for machine in self.machines if machine.supervisor]

    def check_one_cluster(self) -> None:
        """Every running machine has logged the id of its cluster, and none has ever logged another."""
        ids = {it.name: set(re.findall(r"\bcluster\W{1,3}([0-9a-f]{32})", it.said(0))) for it in self.machines}
        require(len(set().union(*ids.values())) <= 1, f"there are several clusters: {ids}")
        require(all(ids[it.name] for it in self.running()), f"a machine knows no cluster: {ids}", NotYet)

    def print_logs(self) -> None:
        for machine in self.machines:
            print(f"\n-- {machine.name}", *machine.said(0).splitlines()[-30:], sep="\n", file=sys.stderr)


class Machine:
    """A host name, an address and a directory. Its namespaces last for as long as a `cat` runs in them."""

    def __init__(self, network: Network, name: str, ip: str) -> None:
        self.network, self.name, self.ip = network, name, ip
        self.home, self.log = network.directory / name, network.directory / f"{name}.log"
        self.data = self.home / "holdfast-data"
        self.supervisor: subprocess.Popen[bytes] | None = None
        # Where the log of the latest start begins.
        self.started = 0
        shutil.copytree(network.directory / "certs", self.home / "certs")
        shutil.copy(network.directory / "pw", self.home)
        self.log.touch()
        with network.hosts.open("a") as hosts:
            hosts.write(f"{ip} {name}\n")
        keep = ["unshare", "--net", "--uts", "sh", "-ec", f"hostname {name}; echo; exec cat"]
        keeper = network.stack.enter_context(subprocess.Popen(keep, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        require(keeper.stdout and keeper.stdout.readline(), f"{name} has got no namespaces")
        self.enter = ["nsenter", f"--target={keeper.pid}", "--net", "--uts"]
        run("ip", "link", "add", "name", name, "type", "veth", "peer", "name", "eth0", "netns", keeper.pid)
        run("ip", "link", "set", "dev", name, "master", "switch", "up")
        run(*self.enter, "sh", "-ec", f"ip link set lo up; ip address add {ip}/24 dev eth0; ip link set eth0 up")
        network.stack.callback(self.kill)

    def start(self, flags: Sequence[str]) -> None:
        print(f"   {self.name}$ holdfast start {' '.join(flags)}")
        self.started = self.log.stat().st_size
        with self.log.open("ab") as log:
            command = [*self.enter, str(self.network.holdfast), "start", *flags]
            self.supervisor = subprocess.Popen(command, cwd=self.home, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def type(self, *words: str, codes: Sequence[int] = (0,)) -> str:
        """Runs a command outside of the machine's directory, so that only the supervisor can tell it the way."""
        if "--json" not in words:
            print(f"   {self.name}$ holdfast {' '.join(words)}")
        command = [*self.enter, str(self.network.holdfast), *words]
        done = subprocess.run(command, cwd=self.network.directory, capture_output=True, text=True, timeout=PATIENCE, check=False)
        require(done.returncode in codes, f"{words} ended with {done.returncode}: {done.stdout}{done.stderr}", NotYet)
        return done.stdout

    def said(self, since: int | None = None) -> str:
        return self.log.read_bytes()[self.started if since is None else since :].decode(errors="replace")

    def check_runs(self) -> None:
        require(self.supervisor and self.supervisor.poll() is None, f"{self.name} has ended")

    def says(self, part: str) -> None:
        def check() -> None:
            self.check_runs()
            require(part in self.said(), "it has not", NotYet)

        until(f"{self.name} says {part!r}", check)

    def check_ready(self) -> None:
        self.check_runs()
        with self.network.secure((self.ip, HTTP_PORT)) as stream:
            stream.sendall(f"GET /readyz HTTP/1.1\r\nHost: {NAME}\r\nConnection: close\r\n\r\n".encode())
            with http.client.HTTPResponse(stream) as response:
                response.begin()
                require(response.status == 200, response.read().decode(), NotYet)

    def await_ready(self) -> None:
        until(f"{self.name} is ready", self.check_ready)

    def stop(self) -> None:
        assert self.supervisor
        self.supervisor.terminate()
        require(self.supervisor.wait(PATIENCE) == 0, f"{self.name} has stopped with {self.supervisor.returncode}")
        self.supervisor = None

    def kill(self) -> None:
        if self.supervisor:
            kill_with_children(self.supervisor)
        self.supervisor = None

    def unplug(self) -> None:
        run("ip", "link", "set", "dev", self.name, "down")
        self.kill()


def children(parent: int) -> list[int]:
    pids = (int(name) for name in os.listdir("/proc") if name.isdigit())
    return [pid for pid in pids if stat(pid)[1:2] == [str(parent)]]


def kill_with_children(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is not None:
        return
    # A stopped supervisor neither starts nor reaps a child, so the ids stay those of its children.
    process.send_signal(signal.SIGSTOP)
    servers = children(process.pid)
    for pid in servers:
        os.kill(pid, signal.SIGKILL)
    process.kill()
    process.wait()
    until("killed servers end", lambda: require(all(stat(pid)[:1] in ([], ["Z"]) for pid in servers), "one runs", NotYet))

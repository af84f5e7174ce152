"""Real servers to follow: a master with a replica, the same behind Sentinels, or a cluster."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import redis

SERVER = os.environ.get("REDIS_SERVER", "redis-server")


def until(what: str, condition: Callable[[], object], seconds: float = 90) -> None:
    deadline = time.monotonic() + seconds
    while True:
        try:
            if condition():
                return
        except (redis.RedisError, KeyError):
            pass
        if time.monotonic() > deadline:
            sys.exit(f"not within {seconds} s: {what}")
        time.sleep(0.02)


class Server:
    """One process on loopback. `login` has the arguments of a client."""

    def __init__(self, work: Path, port: int, settings: str = "", login: dict[str, Any] | None = None) -> None:
        self.directory, self.port, self.login = work / f"redis-{port}", port, login or {}
        ports = f"port 0\ntls-port {port}" if self.login.get("ssl") else f"port {port}"
        self.settings = f"bind 127.0.0.1\n{ports}\n{settings}\n"
        self.is_sentinel = "sentinel monitor" in settings
        if not self.is_sentinel:
            self.settings += 'save ""\nrepl-diskless-sync-delay 0\n'
        self.client = self.connect()
        self.start()

    def connect(self, database: int = 0) -> Any:
        return connect(self.port, database, **self.login)

    def start(self, more: str = "") -> None:
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir()
        (self.directory / "redis.conf").write_text(self.settings + more)
        command = [SERVER, "redis.conf", *(["--sentinel"] if self.is_sentinel else []), "--logfile", "log"]
        self.process = subprocess.Popen(command, cwd=self.directory)
        until(f"the server at {self.port}", self.client.ping)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def is_master(self) -> bool:
        return bool(self.client.info("replication")["role"] == "master")

    def is_in_sync(self) -> bool:
        return bool(self.client.info("replication")["master_link_status"] == "up")


def connect(port: int, database: int = 0, **login: Any) -> Any:
    """A client that repeats nothing, and returns replies as they come."""
    return redis.Redis("127.0.0.1", port, database, protocol=2, retry=None, socket_timeout=60, **login)

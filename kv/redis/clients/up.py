"""The servers that the programs of this directory start and kill."""

import json
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path


class Cluster:
    """A cluster of `kvctl up`."""

    def __init__(
        self, kvctl: Path, port: int, directory: str, groups: int = 3, shards: int | None = None, flags: Sequence[str] = ()
    ) -> None:
        self.kvctl, self.port = str(kvctl), port
        self.pids: dict[str, int] = {}
        self.ready, self.restarts = threading.Event(), 0
        command = [self.kvctl, "up", "--data", f"{directory}/data", "--port", str(port), "--groups", str(groups)]
        command += ["--shards", str(shards)] if shards else []
        self.process = subprocess.Popen([*command, *flags], stdout=subprocess.PIPE, text=True)
        threading.Thread(target=self.follow, daemon=True).start()
        if not self.ready.wait(60):
            self.process.terminate()
            sys.exit("the cluster is not ready after 60 s")

    def follow(self) -> None:
        """Keeps the process ids of the servers."""
        for line in self.process.stdout or ():
            if row := re.match(r"(kv-\d+-\d+) +\S+:\d+ +(\d+) ", line):
                self.pids[row[1]] = int(row[2])
            if again := re.match(r"(\S+) runs again \(pid (\d+)\)", line):
                self.pids[again[1]] = int(again[2])
                self.restarts += 1
            if line.strip() == "ready":
                self.ready.set()

    def address(self, group: int, member: int, offset: int) -> str:
        return f"127.0.0.1:{self.port + offset + 10 * group + member}"

    def ctl(self, *args: object) -> subprocess.CompletedProcess[str]:
        command = [self.kvctl, "--ctrlers", f"127.0.0.1:{self.port},127.0.0.1:{self.port + 1}", *map(str, args)]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def leader(self, group: int) -> int:
        for _ in range(200):
            status = self.ctl("status", "--json")
            if status.stdout:
                for found in json.loads(status.stdout)["groups"]:
                    if found["group"] == group and found["leader"]:
                        return found["leader"]
            time.sleep(0.1)
        sys.exit(f"group {group} has no leader")

    def kill(self, group: int, member: int, how: str = "KILL") -> None:
        """Ends a member with a signal; `kvctl up` starts it again."""
        name, restarts = f"kv-{group}-{member}", self.restarts
        subprocess.run(["kill", f"-{how}", str(self.pids[name])], check=True)
        print(f"sent {how} to {name}", flush=True)
        for _ in range(600):
            if self.restarts > restarts:
                return
            time.sleep(0.1)
        sys.exit(f"{name} does not run again")

    def stop(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        self.process.wait()

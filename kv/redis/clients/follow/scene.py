"""A cluster of Holdfast, the servers of a source, and `kvctl follow` between them."""

import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from up import Cluster

from follow.sources import Server, connect, until
from follow.writes import contents, has_fields


class Scene:
    def __init__(self, cluster: Cluster, work: Path) -> None:
        self.cluster, self.work = cluster, work
        self.servers: list[Server] = []
        # The URLs and flags by which kvctl reaches the source.
        self.source: list[str] = []
        self.follower: subprocess.Popen[bytes] | None = None
        self.log, self.proxy = work / "follow.log", cluster.port + 2011
        self.holdfast = connect(self.proxy)
        # The next follower is the first for its source.
        self.is_first = True

    def server(self, settings: str = "", login: dict[str, Any] | None = None) -> Server:
        self.servers.append(Server(self.work, self.cluster.port + 80 + len(self.servers), settings, login))
        return self.servers[-1]

    def follow(self, *flags: str) -> None:
        """Starts a follower, in place of one that is killed."""
        self.kill_follower()
        command = [self.cluster.kvctl, "--ctrlers", f"127.0.0.1:{self.cluster.port}", "follow", *self.source, *flags]
        command += ["--anew"] if self.is_first else []
        with self.log.open("ab") as log:
            self.follower = subprocess.Popen(command, cwd=self.work, stdout=log, stderr=log)
        if self.is_first:
            # Until then the cluster may still know the end of the last one.
            until("its first line", self.log.read_text)
        self.is_first = False

    def kill_follower(self) -> None:
        if self.follower:
            self.follower.kill()
            self.follower.wait()

    def ends(self, code: int, words: str) -> None:
        if not self.follower or self.follower.wait(60) != code or words not in self.log.read_text():
            sys.exit(f"the follower has not ended with {code} and {words!r}")

    def verify(self, *flags: str) -> None:
        began, done = time.monotonic(), self.cluster.ctl("follow", "verify", *self.source, *flags)
        if done.returncode:
            sys.exit(f"verify: {done.stdout}{done.stderr}")
        print(f"{done.stdout.strip()}, in {time.monotonic() - began:.1f} s", flush=True)

    def finish(self) -> int:
        """Returns the pause in milliseconds. A lag of a second refuses it for a moment."""
        said = ""
        for _ in range(30):
            done = self.cluster.ctl("follow", "finish", *self.source, "--block-writes", "--json")
            if done.returncode == 0:
                return int(json.loads(done.stdout)["pause_ms"])
            said = done.stderr
        sys.exit(f"finish: {said}")

    def compare(self, masters: list[Server], databases: int) -> None:
        """After a cut-over, and when no short lifetime is left."""
        self.ends(0, "the cluster has cut over")
        time.sleep(5.5)
        is_recent, count = has_fields(masters[0].client), 0
        for database in range(databases):
            theirs = {key: value for one in masters for key, value in contents(one.connect(database), is_recent)}
            ours = dict(contents(connect(self.proxy, database), is_recent))
            for key in sorted(theirs.keys() | ours.keys()):
                if theirs.get(key) != ours.get(key):
                    sys.exit(f"{key!r} in {database}: {theirs.get(key)!s:.300} there, {ours.get(key)!s:.300} here")
            count += len(ours)
        print(f"all {count} keys are equal; {self.log.read_text().count('new copy')} further copies", flush=True)

    def clear(self) -> None:
        self.kill_follower()
        for server in self.servers:
            server.kill()
        self.servers, self.source = [], []
        self.log.write_text("")
        until("an empty cluster", self.holdfast.flushall)
        self.is_first = True

"""An archiver, and the place that it writes to."""

import json
import os
import secrets
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

from proxy import Proxy
from up import Cluster


class Archive:
    """An encrypted archive in a directory, or in a SeaweedFS on loopback."""

    def __init__(self, directory: str, s3_port: int | None, percent: int = 0) -> None:
        """So many percent of the calls to S3 go wrong."""
        self.proxy = Proxy(s3_port, percent) if s3_port else None
        self.directory, self.port = Path(directory), s3_port
        self.url = "s3://holdfast/some/prefix" if s3_port else f"{directory}/archive"
        self.server: subprocess.Popen[bytes] | None = None
        self.archiver: subprocess.Popen[str] | None = None
        self.stored: list[dict[str, Any]] = []
        (self.directory / "key").write_text(secrets.token_hex(32) + "\n")
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            del os.environ[name]
        # With keys given, no metadata service is asked.
        os.environ.update(
            KV_ARCHIVE_KEY_FILE=f"{directory}/key",
            AWS_ACCESS_KEY_ID="holdfast",
            AWS_SECRET_ACCESS_KEY=secrets.token_hex(16),
            AWS_REGION="us-east-1",
            AWS_ENDPOINT_URL=f"http://127.0.0.1:{self.proxy.server_port if self.proxy else 1}",
        )
        if s3_port:
            self.start_server()
            shell = [os.environ["WEED"], "shell", f"-master=127.0.0.1:{s3_port + 1}.{s3_port + 5}"]
            create = b"s3.bucket.create -name holdfast\n"
            subprocess.run(shell, input=create, capture_output=True, check=True, timeout=60)

    def start_server(self) -> None:
        assert self.port
        data, log = self.directory / "seaweedfs", self.directory / "seaweedfs.log"
        data.mkdir(exist_ok=True)
        command = [os.environ["WEED"], "server", f"-dir={data}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3"]
        command += ["-master.telemetry=false", "-master.volumeSizeLimitMB=512", "-volume.max=30", "-s3.port.iceberg=0"]
        for more, part in enumerate(["s3", "master", "volume", "filer"]):
            command += [f"-{part}.port={self.port + more}", f"-{part}.port.grpc={self.port + 4 + more}"]
        with log.open("wb") as output:
            self.server = subprocess.Popen(command, cwd=data, stdout=output, stderr=output)
        for _ in range(1200):
            if b"Start Seaweed S3 API Server" in log.read_bytes():
                return
            time.sleep(0.1)
        sys.exit(f"SeaweedFS does not start: {log.read_text()[-2000:]}")

    def kill_server(self) -> None:
        if self.server:
            self.server.kill()
            self.server.wait()

    def start_archiver(self, cluster: Cluster, *flags: str) -> None:
        """Its cuts and bases gather in `stored`, each with the time at which it was reported."""
        command = [cluster.kvctl, "--ctrlers", f"127.0.0.1:{cluster.port}", "archive", "run", self.url, "--json", *flags]
        self.archiver = archiver = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)

        def follow() -> None:
            for line in archiver.stdout or ():
                self.stored.append(json.loads(line) | {"seen_ms": time.time() * 1000})

        threading.Thread(target=follow, daemon=True).start()

    def kill_archiver(self) -> None:
        if self.archiver:
            self.archiver.kill()
            self.archiver.wait()

    def next_cut(self) -> dict[str, Any]:
        """Waits for a cut that is made from now on."""
        since = time.time()
        while time.time() < since + 180:
            cuts = [cut for cut in self.stored if cut["stored"] == "cut" and cut["time_ms"] > since * 1000]
            if cuts:
                return cuts[0]
            time.sleep(0.05)
        sys.exit("no cut is stored")


def done(cluster: Cluster, *args: object) -> str:
    """The output of a command of kvctl that must succeed."""
    said = cluster.ctl("--timeout=120", *args)
    if said.returncode:
        sys.exit(f"kvctl {args}: exit code {said.returncode}: {said.stderr}")
    return said.stdout

"""A Sidekiq that reaches its store through a relay, which is switched at the cut-over."""

import asyncio
import contextlib
import subprocess
import sys
import threading
import time
from pathlib import Path

from follow.scene import Scene
from follow.sources import until

PROGRAM = Path(__file__).with_name("sidekiq.rb")


class Relay:
    """Passes TCP connections on to a port, and ends them all when that changes."""

    def __init__(self, port: int, target: int) -> None:
        self.target, self.loop = target, asyncio.new_event_loop()
        self.writers: list[asyncio.StreamWriter] = []
        self.loop.run_until_complete(asyncio.start_server(self.serve, "127.0.0.1", port))
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        back, onward = await asyncio.open_connection("127.0.0.1", self.target)
        await asyncio.gather(self.copy(reader, onward), self.copy(back, writer))

    async def copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(65536):
                writer.write(data)
        writer.close()

    def switch(self, target: int) -> None:
        def close_all() -> None:
            self.target = target
            while self.writers:
                self.writers.pop().close()

        self.loop.call_soon_threadsafe(close_all)


def sidekiq(scene: Scene) -> None:
    """No job that the store has accepted is lost."""
    source, port = scene.server(), scene.cluster.port + 99
    scene.source, relay = [f"127.0.0.1:{source.port}"], Relay(port, source.port)
    accepted, done = scene.work / "accepted", scene.work / "done"
    environment = ["env", f"REDIS_URL=redis://127.0.0.1:{port}", f"ACCEPTED={accepted}", f"DONE={done}"]
    with (scene.work / "sidekiq.log").open("w") as log:
        worker = subprocess.Popen([*environment, "sidekiq", "-r", str(PROGRAM)], stdout=log, stderr=log)
        producer = subprocess.Popen([*environment, "ruby", str(PROGRAM)], stdout=log, stderr=log)
    try:
        until("the first jobs", lambda: done.exists() and len(done.read_text().split()) > 500)
        scene.follow()
        scene.verify()
        pause = scene.finish()
        relay.switch(scene.proxy)
        before = len(accepted.read_text().split())
        time.sleep(5)
        producer.terminate()
        producer.wait()
        jobs = set(accepted.read_text().split())
        until("all jobs", lambda: jobs <= set(done.read_text().split()))
        runs = done.read_text().split()
        print(f"{len(jobs)} jobs, {before} before the pause of {pause} ms; {len(runs) - len(set(runs))} ran twice")
        if len(jobs) < before + 100:
            sys.exit("hardly a job was accepted after the cut-over")
    finally:
        for process in (producer, worker):
            process.kill()
            process.wait()

#!/usr/bin/env python3
"""Tries the page in headless Chromium, and leaves screenshots to look at.

    pip install playwright      # and a Chromium, such as Debian's package `chromium`
    PAGE_DATA=/tmp/300.json cargo test --release -p kv --lib page::
    kv/tests/page/check.py target/release/kvctl /tmp/300.json /tmp/screenshots

It starts a cluster on loopback, loads it, kills a member and moves a shard. Then it gives the same
document the made-up data of 300 servers.
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from playwright.sync_api import Browser, Page, expect, sync_playwright

SIZES = {"wide": (1360, 900), "narrow": (400, 800)}
PATIENCE_S = 60
# Mebibytes in the shard that moves: enough to see it on its way.
BULK = 48


def until(what: str, holds: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE_S
    while not holds():
        assert time.monotonic() < end, f"not within {PATIENCE_S} s: {what}"
        time.sleep(0.05)


class Cluster:
    """The cluster of `kvctl up`."""

    def __init__(self, kvctl: str, port: int, said: str) -> None:
        self.command = [kvctl, "--ctrlers", ",".join(f"127.0.0.1:{port + n}" for n in range(3))]
        self.pids = {name: int(pid) for name, pid in re.findall(r"^(\S+) +\S+:\d+ +(\d+) ", said, re.MULTILINE)}
        self.page = re.findall(r"http://\S+", said)[0]

    def run(self, *args: str, stdin: bytes = b"") -> bytes:
        return subprocess.run([*self.command, *args], input=stdin, capture_output=True, check=False).stdout

    def copies(self) -> list[tuple[int, int, str, int]]:
        """Shard, group, state and bytes of each copy of a shard."""
        groups = json.loads(self.run("status", "--json"))["groups"]
        return [(s["shard"], g["group"], s["state"], s["bytes"]) for g in groups for s in g["shards"] or []]


@contextlib.contextmanager
def cluster(kvctl: str, port: int) -> Iterator[tuple[Cluster, Path]]:
    with tempfile.TemporaryDirectory() as directory:
        log, data = Path(directory, "up.log"), Path(directory, "data")
        command = [kvctl, "up", "--data", str(data), "--port", str(port)]
        with log.open("w") as out, subprocess.Popen(command, stdout=out) as up:
            try:
                until("the cluster is ready", lambda: "Ctrl-C" in log.read_text())
                yield Cluster(kvctl, port, log.read_text()), data
            finally:
                up.terminate()


@contextlib.contextmanager
def tab(browser: Browser, address: str) -> Iterator[Page]:
    """A tab in which no script may fail, no rule of the policy be broken, and nothing else be loaded."""
    page = browser.new_page(viewport={"width": SIZES["wide"][0], "height": SIZES["wide"][1]})
    faults: list[str] = []
    page.on("pageerror", lambda error: faults.append(str(error)))
    page.on("dialog", lambda dialog: faults.append(dialog.message))
    page.on("console", lambda line: faults.append(line.text) if "Failed to load" not in line.text else None)
    page.on("request", lambda to: faults.append(to.url) if to.url not in (address, address + "cluster.json") else None)
    yield page
    page.close()
    assert not faults, faults


def photograph(page: Page, name: str, out: Path) -> None:
    assert not re.search(r"undefined|null|NaN|false|object", page.locator("body").inner_text())
    for size, (width, height) in reversed(SIZES.items()):
        page.set_viewport_size({"width": width, "height": height})
        for is_dark in (True, False):
            page.emulate_media(color_scheme="dark" if is_dark else "light")
            expect(page.locator("html.dark")).to_have_count(int(is_dark))
            page.screenshot(path=out / f"{name}-{size}-{'dark' if is_dark else 'light'}.png", full_page=True)
        assert page.evaluate("() => document.documentElement.scrollWidth") <= width, f"{name} is wider than {width}"


def catch_a_move(page: Page, live: Cluster) -> None:
    """Moves the largest shard to and fro until the page shows it on its way, and pauses the page."""
    for _ in range(8):
        until("no shard moves", lambda: all(copy[2] == "serving" for copy in live.copies()))
        shard, owner, _, _ = max(live.copies(), key=lambda copy: copy[3])
        # A page that was paused asks at once, and gets new data.
        page.get_by_role("button", name="Pause").click()
        time.sleep(2.5)
        live.run("move", str(shard), str(3 - owner))
        until("it has begun", lambda: any(c[1] != owner and c[3] > BULK << 18 for c in live.copies()))  # noqa: B023
        with page.expect_response("**/cluster.json"):
            page.get_by_role("button", name="Resume").click()
        page.wait_for_timeout(500)
        if "copied" in page.locator("#moves").inner_text():
            page.get_by_role("button", name="Pause").click()
            return
    raise AssertionError("no move was shown")


def real(page: Page, live: Cluster, data: Path, seconds: int, out: Path) -> None:
    for number in range(BULK):
        live.run("put", f"{{bulk}}{number}", "-", stdin=os.urandom(1 << 20))
    live.run("backup", str(data.parent / "backup"))
    load = [*live.command, "bench", "--clients=2", "--reads=0.7", "--keys=20000", "--secs=3600", "--data", str(data)]
    with subprocess.Popen(load, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as bench:
        try:
            time.sleep(seconds)
            page.goto(live.page)
            expect(page.locator("#verdict")).to_have_text("Healthy")
            expect(page.locator(".group tbody tr")).to_have_count(9)
            rates = page.get_by_role("slider", name="Requests per second")
            rates.focus()
            page.keyboard.press("ArrowLeft")
            expect(rates.locator(".cursor")).to_have_count(1)
            expect(rates).to_have_attribute("aria-valuetext", re.compile(r"reads [1-9].*writes [1-9]"))
            photograph(page, "healthy", out)

            # `up` starts it again, and it cannot run where a file is in the place of its directory.
            os.kill(live.pids["kv-2-3"], signal.SIGSTOP)
            shutil.rmtree(data / "kv-2-3")
            (data / "kv-2-3").touch()
            os.kill(live.pids["kv-2-3"], signal.SIGKILL)
            expect(page.locator("tr.down")).to_have_count(1)
            expect(page.locator("#findings")).to_contain_text("kvctl member replace 2 3")
            expect(rates).to_be_focused()
            rates.blur()
            catch_a_move(page, live)
            photograph(page, "trouble", out)
        finally:
            bench.kill()


def made_up(page: Page, address: str, data: Path, out: Path) -> None:
    page.route("**/cluster.json", lambda route: route.fulfill(path=data))
    page.goto(address)
    expect(page.locator("#summary")).to_contain_text("296of 300")
    expect(page.locator(".tile")).to_have_count(100)
    expect(page.locator("td.address", has_text="<img src=x onerror=alert(1)>")).to_have_count(1)
    expect(page.locator("img")).to_have_count(0)
    photograph(page, "large", out)

    # The keyboard alone: search, go to a tile, pick it.
    page.keyboard.press("/")
    page.keyboard.type("10.0.42.")
    expect(page.locator(".group h3")).to_have_text(["Group 42"])
    for key in ["Control+a", "Delete", "Tab", "ArrowRight", "ArrowRight", "Enter"]:
        page.keyboard.press(key)
    expect(page.locator(".group h3").first).to_have_text("Group 2")
    page.locator("#dense-map").focus()
    for key in ["ArrowRight", "ArrowRight", "Enter"]:
        page.keyboard.press(key)
    expect(page.locator("#shards-note")).to_have_text("Shard 1: group 1")
    expect(page.locator(".group h3").first).to_have_text("Group 1")
    page.get_by_role("button", name=re.compile("^Copy")).first.press("Enter")
    expect(page.locator(".command button").first).to_have_text("Copied")
    for _ in range(2):
        page.locator("#theme").press("Enter")
    expect(page.locator("html.dark")).to_have_count(1)

    page.route("**/cluster.json", lambda route: route.abort())
    expect(page.get_by_role("alert")).to_contain_text("does not answer")
    page.screenshot(path=out / "offline.png")


def main() -> None:
    flags = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    flags.add_argument("kvctl", help="the program")
    flags.add_argument("data", type=Path, help="the made-up data")
    flags.add_argument("out", type=Path, help="a directory for the screenshots")
    flags.add_argument("--port", type=int, default=8100, help="that of `kvctl up`")
    flags.add_argument("--load", type=int, default=10, help="seconds of load before the page is opened")
    flags.add_argument("--chromium", default=shutil.which("chromium"), help="the browser")
    args = flags.parse_args()
    expect.set_options(timeout=PATIENCE_S * 1000)
    with sync_playwright() as playwright, cluster(args.kvctl, args.port) as (live, data):
        browser = playwright.chromium.launch(executable_path=args.chromium)
        with tab(browser, live.page) as page:
            real(page, live, data, args.load, args.out)
        with tab(browser, live.page) as page:
            made_up(page, live.page, args.data, args.out)
    print(f"all is well; the screenshots are in {args.out}")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Takes the manual's picture of the status page: a new cluster under a light load.

    pip install playwright      # and a Chromium, such as Debian's package `chromium`
    kv/tests/page/picture.py target/release/kvctl kv/docs/page.png

The picture shows latencies, so use a release build on an idle machine.
"""

import argparse
import shutil
import subprocess
import time
from pathlib import Path

from check import PATIENCE_S, cluster, tab
from playwright.sync_api import expect, sync_playwright


def main() -> None:
    flags = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    flags.add_argument("kvctl", help="the program")
    flags.add_argument("out", type=Path, help="the picture")
    flags.add_argument("--port", type=int, default=7000, help="that of `kvctl up`")
    flags.add_argument("--load", type=int, default=40, help="seconds of load before the picture")
    flags.add_argument("--chromium", default=shutil.which("chromium"), help="the browser")
    args = flags.parse_args()
    expect.set_options(timeout=PATIENCE_S * 1000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=args.chromium)
        with cluster(args.kvctl, args.port) as (live, data), tab(browser, live.page) as page:
            live.run("backup", str(data.parent / "backup"))
            load = [*live.command, "bench", "--clients=4", "--reads=0.7", "--keys=20000", "--secs=3600", "--data", str(data)]
            with subprocess.Popen(load, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as bench:
                try:
                    time.sleep(args.load)
                    assert bench.poll() is None, "the load has ended"
                    page.goto(live.page)
                    expect(page.locator("#verdict")).to_have_text("Healthy")
                    page.screenshot(path=args.out, full_page=True)
                finally:
                    bench.kill()


if __name__ == "__main__":
    main()

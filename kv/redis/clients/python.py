"""Python clients at work while servers die and shards move.

    python.py PROXY CLUSTER SECONDS

PROXY and CLUSTER are "host:port". Each client increments counters, sets values and reads them back, sends pipelines,
changes a key under WATCH, and scans. On the proxy port no command may fail, and each takes effect exactly once. On the
cluster port a command may fail and then have taken effect or not, and a client may repeat it; what was acknowledged
is never lost. Prints "connected" when the work begins. Exits with 1 when an answer was wrong.
"""

import atexit
import sys
import threading
import time
from contextlib import ExitStack

import anyio
import coredis
import glide
import redis
from anyio.from_thread import start_blocking_portal
from redis.backoff import NoBackoff
from redis.retry import Retry

SCANNED = 200
PATIENCE = 60


class Redis:
    """redis-py. Each client has its default settings, or waits long and does not repeat on the proxy port."""

    def __init__(self, stack, address, cluster, defaults=False):
        host, port = address.rsplit(":", 1)
        options = {"host": host, "port": int(port)}
        if not defaults:
            options["socket_timeout"] = PATIENCE
            if not cluster:
                options["retry"] = Retry(NoBackoff(), 0)
        self.client = redis.RedisCluster(**options) if cluster else redis.Redis(**options)
        stack.callback(self.client.close)

    def incr(self, key):
        return self.client.incr(key)

    def get(self, key):
        return self.client.get(key)

    def set(self, key, value):
        self.client.set(key, value)

    def pipeline(self, key, count):
        with self.client.pipeline(transaction=False) as pipeline:
            for _ in range(count):
                pipeline.incr(key)
            return pipeline.execute()

    def watched(self, key):
        with self.client.pipeline(transaction=True) as pipeline:
            pipeline.watch(key)
            value = int(pipeline.get(key) or 0)
            pipeline.multi()
            pipeline.set(key, value + 1)
            try:
                pipeline.execute()
                return True
            except redis.WatchError:
                return False

    def scan(self, pattern):
        return set(self.client.scan_iter(match=pattern, count=50))


class Coredis:
    """coredis. Its event loop runs in a thread of its own."""

    def __init__(self, stack, address, cluster, defaults=False):
        host, port = address.rsplit(":", 1)
        options = {"host": host, "port": int(port)}
        if not defaults:
            options["stream_timeout"] = PATIENCE
            if not cluster:
                options["retry_policy"] = coredis.retry.NoRetryPolicy()
        self.portal = stack.enter_context(start_blocking_portal())
        client = coredis.RedisCluster(**options) if cluster else coredis.Redis(**options)
        self.client = stack.enter_context(self.portal.wrap_async_context_manager(client))

    def run(self, work):
        return self.portal.call(work)

    def incr(self, key):
        async def work():
            return await self.client.incr(key)

        return self.run(work)

    def get(self, key):
        async def work():
            return await self.client.get(key)

        return self.run(work)

    def set(self, key, value):
        async def work():
            await self.client.set(key, value)

        self.run(work)

    def pipeline(self, key, count):
        async def work():
            async with self.client.pipeline(transaction=False) as pipeline:
                for _ in range(count):
                    pipeline.incr(key)
            return list(pipeline.results)

        return self.run(work)

    def watched(self, key):
        async def work():
            try:
                async with self.client.pipeline(transaction=True) as pipeline:
                    async with pipeline.watch(key):
                        value = int(await self.client.get(key) or 0)
                        pipeline.set(key, str(value + 1))
                return True
            except coredis.exceptions.WatchError:
                return False

        return self.run(work)

    def scan(self, pattern):
        async def work():
            return {key async for key in self.client.scan_iter(match=pattern, count=50)}

        return self.run(work)


class Glide:
    """valkey-glide. Its clients share an event loop: the first one's loop reads the replies for the whole process."""

    loop = start_blocking_portal()
    portal = loop.__enter__()
    atexit.register(loop.__exit__, None, None, None)

    def __init__(self, stack, address, cluster, defaults=False):
        host, port = address.rsplit(":", 1)
        options = {"addresses": [glide.NodeAddress(host, int(port))]}
        if not defaults:
            options["request_timeout"] = PATIENCE * 1000
        self.cluster = cluster
        if cluster:
            config = glide.GlideClusterClientConfiguration(**options)
            self.client = self.portal.call(glide.GlideClusterClient.create, config)
        else:
            config = glide.GlideClientConfiguration(**options)
            self.client = self.portal.call(glide.GlideClient.create, config)
        stack.callback(self.portal.call, self.client.close)

    def incr(self, key):
        return self.portal.call(self.client.incr, key)

    def get(self, key):
        return self.portal.call(self.client.get, key)

    def set(self, key, value):
        self.portal.call(self.client.set, key, value)

    def batch(self, atomic):
        return (glide.ClusterBatch if self.cluster else glide.Batch)(is_atomic=atomic)

    def pipeline(self, key, count):
        batch = self.batch(False)
        for _ in range(count):
            batch.incr(key)
        return self.portal.call(self.client.exec, batch, True)

    def watched(self, key):
        self.portal.call(self.client.watch, [key])
        value = int(self.get(key) or 0)
        batch = self.batch(True)
        batch.set(key, str(value + 1))
        return self.portal.call(self.client.exec, batch, True) is not None

    async def scan_step(self, cursor, pattern):
        # The cluster client forgets a scan whose connection ended, and has no time limit of its own for it.
        with anyio.fail_after(10):
            return await self.client.scan(cursor, pattern, 50)

    def scan(self, pattern):
        found, cursor = set(), glide.ClusterScanCursor() if self.cluster else b"0"
        while True:
            cursor, keys = self.portal.call(self.scan_step, cursor, pattern)
            found.update(keys)
            if cursor.is_finished() if self.cluster else cursor == b"0":
                return found


class Worker(threading.Thread):
    """One client, one connection."""

    def __init__(self, kind, address, cluster, connected, end):
        super().__init__(name=f"{kind.__name__} {'cluster' if cluster else 'proxy'}")
        self.kind, self.address, self.cluster = kind, address, cluster
        self.connected, self.end = connected, end
        self.key = self.name.replace(" ", "-").lower()
        self.done = self.failed = 0
        self.longest = 0.0
        self.wrong = []

    def run(self):
        with ExitStack() as stack:
            try:
                client = self.kind(stack, self.address, self.cluster)
                self.connected.wait(PATIENCE)
                self.work(client)
            except Exception as error:  # Whatever it is, the run has failed.
                self.wrong.append(f"{type(error).__name__}: {error}"[:500])

    def attempt(self, command, *args):
        """The result, or None when the command failed and that is allowed."""
        started = time.monotonic()
        try:
            result = command(*args)
            self.done += 1
            return result
        except Exception as error:
            if not self.cluster:
                raise
            self.failed += 1
            self.last_error = f"{type(error).__name__}: {error}"[:200]
            time.sleep(0.05)
            return None
        finally:
            self.longest = max(self.longest, time.monotonic() - started)

    def check(self, what, right):
        if not right:
            self.wrong.append(what)

    def certainly(self, command, *args):
        """Repeats what may be repeated until it works."""
        deadline = time.monotonic() + PATIENCE
        while time.monotonic() < deadline:
            failed = self.failed
            result = self.attempt(command, *args)
            if self.failed == failed:
                return result
        raise TimeoutError(f"no success in {PATIENCE} s, last: {self.last_error}")

    def work(self, client):
        key = self.key
        names = {f"{key}:scan:{n}".encode() for n in range(SCANNED)}
        for name in names:
            self.certainly(client.set, name, "x")
        counter, piped, watched = 0, 0, 0
        round = 0
        while time.monotonic() < self.end:
            round += 1
            value = self.attempt(client.incr, f"{key}:counter")
            if value is not None:
                counter += 1
                exact = value == counter
                self.check(f"INCR: {value}, not {counter}", exact or self.cluster and value > counter)
                counter = value

            values = self.attempt(client.pipeline, f"{key}:piped", 10)
            if values is not None:
                row = list(range(piped + 1, piped + 11))
                # After MOVED a client sends each command again by itself, so in any order.
                distinct = len(set(values)) == 10 and min(values) > piped
                self.check(f"pipeline: {values}, not {row}", values == row or self.cluster and distinct)
                piped = max(values)

            if self.attempt(client.watched, f"{key}:watched"):
                watched += 1

            self.certainly(client.set, f"{key}:value:{round % 50}", str(round))
            value = self.certainly(client.get, f"{key}:value:{round % 50}")
            self.check(f"GET: {value}, not {round}", value == str(round).encode())

            if round % 20 == 0:
                found = self.attempt(client.scan, f"{key}:scan:*")
                # Group by group, a client misses the keys of a shard that moves to a group it has scanned.
                if found is not None and not self.cluster:
                    missing = sorted(names - found)
                    self.check(f"SCAN: {len(missing)} keys are missing: {missing[:3]}", not missing)

        for name, least in [("counter", counter), ("piped", piped), ("watched", watched)]:
            value = int(self.certainly(client.get, f"{key}:{name}") or 0)
            right = value >= least if self.cluster else value == least
            self.check(f"{name}: {value} in the end, {least} acknowledged", right)
        deadline = time.monotonic() + PATIENCE
        while missing := names - self.certainly(client.scan, f"{key}:scan:*"):
            if time.monotonic() > deadline:
                self.check(f"SCAN: {len(missing)} keys are missing in the end", False)
                break
        self.check(f"only {round} rounds", round > 20 and watched > 10)


def main():
    proxy, cluster, seconds = sys.argv[1], sys.argv[2], float(sys.argv[3])
    end = time.monotonic() + seconds
    kinds = [Redis, Coredis, Glide]
    # A client that connects while a server is down may give up at once.
    connected = threading.Barrier(2 * len(kinds), lambda: print("connected", flush=True))
    workers = [Worker(kind, proxy, False, connected, end) for kind in kinds]
    workers += [Worker(kind, cluster, True, connected, end) for kind in kinds]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
        print(
            f"{worker.name}: {worker.done} commands, {worker.failed} failed, "
            f"longest {worker.longest:.2f} s, {len(worker.wrong)} wrong answers"
        )
        for what in worker.wrong[:5]:
            print(f"  {what}")
        if worker.failed:
            print(f"  last failure: {worker.last_error}")
    sys.exit(any(worker.wrong for worker in workers))


if __name__ == "__main__":
    main()

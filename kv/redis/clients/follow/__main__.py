"""`kvctl follow` on real servers, into two groups of three. REDIS_SERVER names another program than redis-server."""

import argparse
import os
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from up import Cluster

from follow.queue import sidekiq
from follow.scene import Scene
from follow.sources import Server, until
from follow.writes import LIBRARY, Command, Writer, commands, has_fields, send

# A restart of the follower must fit into it.
BACKLOG = "repl-backlog-size 64mb"


def faults(scene: Scene) -> None:
    """5 000 writes a second through 20 kills of the follower, 5 failovers of the source and 5 moves."""
    pair = [scene.server(BACKLOG), scene.server(BACKLOG)]
    pair[1].client.replicaof("127.0.0.1", pair[0].port)
    scene.source = [f"redis://127.0.0.1:{server.port}" for server in pair]
    writer, draw = Writer(lambda: [pair[0].client], 5000), random.Random(2)
    time.sleep(3)
    for turn in range(5):
        scene.cluster.ctl("move", turn, 2 - turn % 2, "--wait", "1ms")
        for _ in range(4):
            time.sleep(draw.uniform(0.1, 2))
            scene.follow()
        # A failover may lead to a new copy, which would hide a difference.
        scene.verify()
        until("the replica", pair[1].is_in_sync)
        pair[0].kill()
        pair[1].client.replicaof("no", "one")
        pair.reverse()
        pair[1].start(f"replicaof 127.0.0.1 {pair[0].port}")
    scene.verify()
    if "still writes" not in scene.cluster.ctl("follow", "finish", *scene.source, "--writers-stopped").stderr:
        sys.exit("a writer is overlooked")
    pause = scene.finish()
    print(f"{writer.stop():.0f} commands a second; a pause of {pause} ms")
    scene.compare(pair[:1], 3)
    if pair[1].client.config_get("min-replicas-to-write")["min-replicas-to-write"] != "9999":
        sys.exit("the replica would take writes")


def sentinel(scene: Scene) -> None:
    """A failover by a Sentinel, with TLS and two passwords."""
    key, cert = scene.work / "key.pem", scene.work / "cert.pem"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=source -addext subjectAltName=IP:127.0.0.1"
    leaf = ["-addext", "basicConstraints=critical,CA:FALSE", "-keyout", str(key), "-out", str(cert)]
    subprocess.run([*request.split(), *leaf], check=True, capture_output=True)
    tls = f"tls-cert-file {cert}\ntls-key-file {key}\ntls-ca-cert-file {cert}\ntls-replication yes\n"
    login = {"ssl": True, "ssl_ca_certs": str(cert), "ssl_certfile": str(cert), "ssl_keyfile": str(key)}
    pair = [
        scene.server(f"{tls}{BACKLOG}\nrequirepass one\nmasterauth one", {**login, "password": "one"}) for _ in "ab"
    ]
    pair[1].client.replicaof("127.0.0.1", pair[0].port)
    until("the replica", pair[1].is_in_sync)
    watch = f"sentinel monitor shop 127.0.0.1 {pair[0].port} 1\nsentinel auth-pass shop one\nsentinel down-after-milliseconds shop 1000"
    guard = scene.server(f"{tls}requirepass two\n{watch}", {**login, "password": "two"})
    (scene.work / "password").write_text("two\n")
    files = [
        "--redis-ca",
        cert,
        "--redis-cert",
        cert,
        "--redis-key",
        key,
        "--sentinel-password-file",
        scene.work / "password",
    ]
    scene.source = [f"rediss://:one@127.0.0.1:{guard.port}", *map(str, files)]
    writer = Writer(lambda: [pair[0].client], 1000)
    scene.follow()
    scene.verify()
    pair[0].kill()
    until("the failover", pair[1].is_master)
    pair.reverse()
    time.sleep(2)
    scene.verify()
    scene.finish()
    writer.stop()
    scene.compare(pair[:1], 3)


def cluster(scene: Scene) -> None:
    """Three masters, of which one is flushed, one fails over and one gives slots away."""
    nodes = [scene.server(f"{BACKLOG}\ncluster-enabled yes\ncluster-node-timeout 2000") for _ in range(4)]
    for node, slots in zip(nodes, [(0, 5000), (5001, 10_000), (10_001, 16_383)], strict=False):
        node.client.execute_command("CLUSTER ADDSLOTSRANGE", *slots)
    for node in nodes:
        node.client.execute_command("CLUSTER MEET", "127.0.0.1", nodes[0].port)
    ids = [node.client.execute_command("CLUSTER MYID").decode() for node in nodes]
    until("the cluster", lambda: all(node.client.cluster("info")["cluster_state"] == "ok" for node in nodes))
    until("the replica", lambda: nodes[3].client.execute_command("CLUSTER REPLICATE", ids[1]) and nodes[3].is_in_sync())
    masters, scene.source = nodes[:3], [f"127.0.0.1:{nodes[0].port}"]
    writer = Writer(lambda: [node.client for node in masters], 1000, has_databases=False)
    scene.follow()
    scene.verify()
    masters[2].client.flushall()
    masters[1].kill()
    until("the failover", nodes[3].is_master)
    masters[1] = nodes[3]
    scene.verify()
    nodes[3].client.execute_command("CLUSTER FORGET", ids[1])
    for slot in range(400):
        move_slot(slot, masters, (ids[0], ids[2]))
    scene.verify()
    scene.finish()
    writer.stop()
    scene.compare(masters, 1)


def move_slot(slot: int, masters: list[Server], ids: tuple[str, str]) -> None:
    """From the first to the last."""
    old, new = masters[0].client, masters[-1].client
    new.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", ids[0])
    old.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", ids[1])
    while keys := old.execute_command("CLUSTER GETKEYSINSLOT", slot, 100):
        old.migrate("127.0.0.1", masters[-1].port, keys, 0, 5000)
    for node in reversed(masters):
        node.client.execute_command("CLUSTER SETSLOT", slot, "NODE", ids[1])


def refusals(scene: Scene) -> None:
    """What stops a follower is named, and the flags that it names let it go on."""
    source = scene.server("databases 20")
    scene.source = [f"127.0.0.1:{source.port}"]
    scene.holdfast.set("own", 1)
    scene.follow()
    scene.ends(1, "expected an empty cluster")
    scene.holdfast.delete("own")
    scene.follow("--psync-command", "OTHER")
    scene.ends(1, "'OTHER'. To follow needs PSYNC")
    if "[follow]" in scene.cluster.ctl("doctor").stdout:
        sys.exit("a follower that has copied nothing has left the time of day standing")
    source.connect(17).set("far", 1)
    source.client.set("near", 1, ex=1000)
    source.client.function_load(LIBRARY % 7)
    scene.follow()
    scene.ends(1, "cannot hold the key far")
    scene.follow("--skip-bad")
    scene.verify("--skip-bad")
    if scene.cluster.ctl("follow", "verify", *scene.source).returncode != 1 or scene.holdfast.fcall("version", 0) != 7:
        sys.exit("a missing key is accepted, or a function is missing")
    scene.follow()
    # The source does not replicate this deletion, so the key stays a list in the cluster.
    source.client.rpush("other", "kind")
    source.client.eval("redis.set_repl(redis.REPL_NONE) redis.call('DEL', KEYS[1])", 1, "other")
    source.client.incr("other")
    scene.ends(1, "`INCRBY other` of the source fails here: WRONGTYPE")
    scene.follow("--skip-bad")
    until("the warning", lambda: "the key other is left out: INCRBY fails here" in scene.log.read_text())
    scene.follow("--skip-bad", "--anew")
    until("the new copy", lambda: scene.holdfast.get("other") == b"1" and scene.holdfast.exists("near"))
    if "[follow]" not in scene.cluster.ctl("doctor").stdout:
        sys.exit("the doctor does not know of the follower")
    if "follow cancel" not in scene.cluster.ctl("import", "--redis", *scene.source).stderr:
        sys.exit("an import is accepted")
    scene.cluster.ctl("follow", "cancel")
    scene.ends(0, "cancelled")
    if not 0 < scene.holdfast.ttl("near") <= 1000:
        sys.exit("the time of day still stands")
    scene.follow()
    scene.ends(1, "pass --anew")
    scene.holdfast.flushall()
    scene.follow("--skip-bad", "--anew")
    until("another copy", lambda: scene.holdfast.exists("near"))
    if "password" not in scene.cluster.ctl("follow", "verify", f"nobody:wrong@{scene.source[0]}").stderr:
        sys.exit("a wrong login is accepted")
    scene.cluster.ctl("follow", "cancel")


def users(scene: Scene) -> None:
    """In a cluster with users, an admin follows and cuts over, and a user who may write all keys does not."""

    def log_in(name: str) -> None:
        os.environ.update(KV_USER=name, KV_PASSWORD_FILE=str(scene.work / name))

    def user(*words: object) -> None:
        scene.cluster.ctl("user", *words).check_returncode()
        # Every server learns of it within a second.
        time.sleep(2)

    source = scene.server()
    source.client.set("k", "v", ex=1000)
    source.client.function_load(LIBRARY % 8)
    scene.source = [f"127.0.0.1:{source.port}"]
    user("add", "root", "--grant", "admin", "--generate", scene.work / "root")
    log_in("root")
    user("add", "shop", "--grant", "write", "--generate", scene.work / "shop")
    log_in("shop")
    scene.follow()
    scene.ends(1, "admin")
    log_in("root")
    scene.log.write_text("")
    scene.is_first = True
    scene.follow()
    scene.verify()
    log_in("shop")
    for words in (["cancel"], ["finish", *scene.source, "--block-writes"]):
        done = scene.cluster.ctl("follow", *words)
        if done.returncode != 1:
            sys.exit(f"{words[0]} without the right ends with {done.returncode}: {done.stdout}{done.stderr}")
    source.client.set("later", "v")
    log_in("root")
    scene.finish()
    user("add", "default", "--grant", "admin", "--no-password")
    del os.environ["KV_USER"], os.environ["KV_PASSWORD_FILE"]
    scene.holdfast.connection_pool.disconnect()
    scene.compare([source], 1)


def rate(scene: Scene) -> None:
    """How fast a follower catches up. It judges nothing."""
    source = scene.server("repl-backlog-size 512mb")
    scene.source, draw, is_recent = [f"127.0.0.1:{source.port}"], random.Random(3), has_fields(source.client)
    scene.follow()
    scene.verify()
    catch_up(scene, "SET", [("SET", f"key:{draw.randrange(100_000)}", f"{n:0>100}") for n in range(400_000)])
    catch_up(scene, "every kind", [one for n in range(400_000) for one in commands(draw, n, is_recent)])


def large(scene: Scene) -> None:
    """The same for a million keys, and collections of a million elements."""
    source = scene.server("repl-backlog-size 512mb")
    scene.source, draw = [f"127.0.0.1:{source.port}"], random.Random(4)
    each = "redis.call('set', i, i) redis.call('zadd', 'z', i, i) redis.call('rpush', 'l', i)"
    source.client.eval(f"for i = 1, 1000000 do {each} end redis.call('setrange', 's', 50000000, 'x')", 0)
    catch_up(scene, "the copy", [])
    catch_up(scene, "RPUSH and LPOP", [("RPUSH", "l", 1), ("LPOP", "l")] * 50_000)
    catch_up(scene, "APPEND", [("APPEND", draw.randrange(10**6), 1) for _ in range(100_000)])
    catch_up(scene, "ZINCRBY", [("ZINCRBY", "z", 1, draw.randrange(10**6)) for _ in range(50_000)])
    scene.verify()


def catch_up(scene: Scene, name: str, sent: list[Command]) -> None:
    """Times a follower that starts behind some commands."""
    source = scene.servers[0].client
    scene.kill_follower()
    for start in range(0, len(sent), 1000):
        send(source, sent[start : start + 1000])
    began = time.monotonic()
    scene.follow()
    until("the follower", lambda: source.info("replication")["slave0"]["state"] == "online")
    source.set("last", name)
    until("the last command", lambda: scene.holdfast.get("last") == name.encode(), 600)
    took = time.monotonic() - began
    print(f"{name}: {took:.1f} s, {len(sent) / took:.0f} commands a second", flush=True)


PARTS = {part.__name__: part for part in (refusals, sentinel, cluster, sidekiq, faults, users, rate, large)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kvctl", type=Path)
    parser.add_argument(
        "parts", nargs="*", default=list(PARTS)[:-2], help=f"of {', '.join(PARTS)}; all but the last two"
    )
    parser.add_argument("--port", type=int, default=4300)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        scene = Scene(Cluster(args.kvctl.resolve(), args.port, directory, groups=2), Path(directory))
        try:
            for name in args.parts:
                print(f"== {name}: {PARTS[name].__doc__}", flush=True)
                scene.clear()
                PARTS[name](scene)
            scene.clear()
        finally:
            print(scene.log.read_text()[-4000:], end="")
            scene.kill_follower()
            for server in scene.servers:
                server.kill()
            scene.cluster.stop()


if __name__ == "__main__":
    main()

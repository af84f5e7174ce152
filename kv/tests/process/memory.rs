//! Servers with little memory.

use crate::cluster::{Members, Up};
use crate::machine::{TempDir, text_of, turn};
use crate::program::{KV, KVCTL, bare, say};
use bytes::Bytes;
use std::path::Path;
use std::time::Duration;

#[test]
fn too_little_memory_is_refused_before_anything_is_written() {
    let _turn = turn();
    let dir = TempDir::new();
    let data = dir.path().join("data");
    let flags = ["--id=1", "--peers=1=127.0.0.1:1"];
    let mut kv = bare(KV);
    kv.args(["--group=1", "--ctrlers=127.0.0.1:2", "--memory=64M"]);
    let mut ctrler = bare(KVCTL);
    ctrler.arg("serve-ctrler").env("CTRLER_MEMORY", "127");
    for mut command in [kv, ctrler] {
        command.args(flags).arg("--data").arg(&data);
        say(command, b"").fails(1, "a server needs at least 128 MiB");
        assert!(!data.exists());
    }
}

/// The most memory that a process has had resident, in MiB.
pub fn peak(pid: u32) -> u64 {
    let status = text_of(Path::new(&format!("/proc/{pid}/status")));
    let line = status.lines().find_map(|l| l.strip_prefix("VmHWM:"));
    let kib = line.and_then(|l| l.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kib.expect("the server runs") >> 10
}

/// Writes `count` new keys with values of `bytes`, `at_once` of them at a time.
fn write(ctrlers: &str, bytes: usize, count: usize, at_once: usize) {
    let builder = kv_client::Client::builder(ctrlers.split(','));
    world::testing::block_on_test({
        let builder = builder.timeout(Duration::from_secs(300));
        async move {
            let client = builder.build().expect("a client");
            let value = Bytes::from(vec![b'v'; bytes]);
            let writers = (0..at_once).map(|first| {
                let (client, value) = (client.clone(), value.clone());
                tokio::spawn(async move {
                    for n in (first..count).step_by(at_once) {
                        let key = format!("{n}-{bytes}");
                        client.put(key.as_bytes(), &value).await.expect("a write");
                    }
                })
            });
            for writer in writers.collect::<Vec<_>>() {
                writer.await.expect("its writes");
            }
        }
    });
}

/// One member is down for the first half: it needs a snapshot, and the others send one.
pub fn servers_stay_within_the_least_memory_under_writes_of_every_size() {
    if !cfg!(target_os = "linux") {
        return;
    }
    let up = Up::start(1, 1, 1);
    let mut members = Members::new(up.dir.path(), 2, up.ports.base + 40, &up.ctrlers);
    for server in &mut members.servers {
        server.args.push("--memory=128M".into());
        server.start();
    }
    up.kvctl(&["join", &members.spec(), "--timeout=60"]).ok();
    up.kvctl(&["leave", "1", "--timeout=60"]).ok();
    members.servers[2].stop();
    write(&up.ctrlers, 100, 10_000, 256);
    write(&up.ctrlers, 100_000, 1000, 64);
    members.servers[2].start();
    write(&up.ctrlers, 1 << 20, 60, 16);
    write(&up.ctrlers, kv_client::api::MAX_VALUE, 12, 4);
    crate::machine::until("all have applied it", Duration::from_secs(300), || {
        let pages = (0..3).map(|member| Some(members.page(member)?.replica.applied));
        let applied = pages.collect::<Option<Vec<_>>>()?;
        applied.iter().all(|a| *a == applied[0]).then_some(())
    });
    let peaks: Vec<u64> = members.servers.iter().map(|s| peak(s.pid())).collect();
    println!("peaks in MiB: {peaks:?}");
    assert!(peaks.iter().all(|peak| *peak < 128), "{peaks:?} MiB");
}

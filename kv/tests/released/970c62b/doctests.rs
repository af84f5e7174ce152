//! The examples in the documentation of 970c62b, each as the body of a function, as rustdoc
//! compiles it: with its hidden lines.
#![allow(unused)]

fn main() {}

/// `ctrler/src/lib.rs`, line 23.
fn ctrler_lib_23() {
    use ctrler::rebalance::rebalance;

    // Group 1 owns four shards when group 2 joins. No shard is pinned.
    let owners = rebalance(&[Some(1); 4], &[1, 2].into(), &[].into());
    assert_eq!(owners, [Some(1), Some(1), Some(2), Some(2)]);
}

/// `kv/client/src/client.rs`, line 85.
fn kv_client_client_85() -> Result<(), impl std::fmt::Debug> {
    use kv_client::Client;
    use kv_client::tls::{Files, Mode, Tls};

    let files = Files { authority: "ca.crt".into(), own: None };
    let client = Client::builder(["db1.example.org:7000"])
        .tls(Tls::load(files, Mode::Require)?)
        .login("shop", std::env::var("SHOP_PASSWORD")?)
        .build()?;
    Ok::<(), Box<dyn std::error::Error>>(())
}

/// `kv/client/src/client.rs`, line 238.
fn kv_client_client_238() {
    use std::time::Duration;
    async fn example(client: kv_client::Client) -> Result<(), kv_client::ReadError> {
    let value = client.with_timeout(Duration::from_millis(500)).get(b"key").await?;
    Ok(())
    }
}

/// `kv/client/src/client.rs`, line 354.
fn kv_client_client_354() {
    async fn example(client: kv_client::Client) -> Result<(), kv_client::WriteError> {
    use kv_client::CompareAndSet;

    match client.compare_and_set(b"version", Some(b"1"), Some(b"2")).await? {
        CompareAndSet::Swapped => println!("updated"),
        CompareAndSet::Mismatch(current) => println!("somebody else was first: {current:?}"),
    }
    Ok(())
    }
}

/// `kv/client/src/client/keys.rs`, line 44.
fn kv_client_client_keys_44() {
    async fn example(client: kv_client::Client) -> Result<(), kv_client::ReadError> {
    let mut keys = client.keys(b"user:");
    while let Some(page) = keys.next().await? {
        for key in page {
            println!("{}", String::from_utf8_lossy(&key));
        }
    }
    Ok(())
    }
}

/// `kv/client/src/client/lifetime.rs`, line 54.
fn kv_client_client_lifetime_54() {
    use std::time::Duration;
    async fn example(client: kv_client::Client) -> Result<(), kv_client::WriteError> {
    use kv_client::PutOptions;

    let lock = PutOptions::new().if_absent().ttl(Duration::from_secs(30));
    if let Some(token) = client.put_with(b"lock", b"me", lock).await? {
        println!("the lock is mine for 30 s, with the fencing token {token}");
        client.delete_if_version(b"lock", token).await?;
    }
    Ok(())
    }
}

/// `kv/client/src/client/lifetime.rs`, line 146.
fn kv_client_client_lifetime_146() {
    async fn example(client: kv_client::Client) -> Result<(), kv_client::WriteError> {
    let visits = client.increment(b"visits", 1).await?;
    Ok(())
    }
}

/// `kv/client/src/client/transaction.rs`, line 189.
fn kv_client_client_transaction_189() {
    async fn example(client: kv_client::Client) -> Result<(), kv_client::WriteError> {
    let moved = client.transaction(|tx| async move {
        let Some(draft) = tx.get(b"draft").await? else { return Ok(false) };
        tx.put(b"published", &draft);
        tx.delete(b"draft");
        Ok::<_, kv_client::WriteError>(true)
    });
    println!("{}", moved.await?);
    Ok(())
    }
}

/// `kv/client/src/client/watch.rs`, line 99.
fn kv_client_client_watch_99() {
    async fn example(client: kv_client::Client) -> Result<(), kv_client::WatchError> {
    use kv_client::{Event, Watched};

    let mut watch = client.watch(Watched::prefix(b"config/")).await?;
    loop {
        if let Event::Put { key, value, .. } = watch.next().await? {
            println!("{key:?} = {value:?}; continue after {}", watch.cursor());
        }
    }
    }
}

/// `kv/client/src/lib.rs`, line 3.
fn kv_client_lib_3() {
    use kv_client::{Client, CompareAndSet};

    async fn example() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::builder(["127.0.0.1:7000", "127.0.0.1:7001", "127.0.0.1:7002"]).build()?;

    client.put(b"greeting", b"hello").await?;
    client.append(b"greeting", b", world").await?;
    assert_eq!(client.get(b"greeting").await?.as_deref(), Some(&b"hello, world"[..]));

    if client.compare_and_set(b"lock", None, Some(b"me")).await? == CompareAndSet::Swapped {
        client.delete(b"lock").await?;
    }
    Ok(())
    }
}

/// `kv/client/src/lib.rs`, line 98.
fn kv_client_lib_98() {
    async fn example(client: kv_client::Client) -> Result<(), kv_client::WriteError> {
    use kv_client::{Op, Outcome};

    let outcomes = client
        .batch(vec![
            Op::Put { key: "{user7}:name".into(), value: "Ada".into() },
            Op::Delete { key: "{user7}:draft".into() },
        ])
        .await?;
    assert_eq!(outcomes[0], Outcome::Written { len: 3 });
    Ok(())
    }
}

/// `kv/src/lib.rs`, line 107.
fn kv_lib_107() -> Result<(), impl std::fmt::Debug> {
    use kv::machine::KvMachine;
    use kv::machine::command::{Command, Enter};
    use kv::machine::query::{Answer, Query};
    use kv::machine::state::Run;
    use kv_client::api::{Op, Response};
    use raft::store::Rows;
    use raft::{LogPosition, TypedMachine};

    let mut machine = KvMachine::new(1, Default::default());
    let mut rows = Rows::in_memory();

    let owners = vec![Run { shards: 1, owner: Some(1) }];
    let put = Op::Put { key: "greeting".into(), value: "hello".into() };
    let log = [
        Command::Bootstrap { id: 7 },
        Command::Enter(Enter { num: 1, owners, uids: vec![(1, 7)] }),
        Command::Execute { shard: 0, ops: vec![put] },
    ];
    for (index, command) in (1..).zip(log) {
        let at = LogPosition { index, term: 1, time_ms: index };
        machine.apply_typed(&mut rows, at, &command.to_bytes())?;
    }

    let get = Query::Get { shard: 0, key: "greeting".into() };
    let Answer::Timed(_deadline, response) = machine.read_typed(&rows, 3, &get)? else {
        unreachable!("the answer to a Get");
    };
    assert_eq!(response, Response::Value(Some("hello".into())));
    Ok::<(), Box<dyn std::error::Error>>(())
}

/// `raft/protocol/src/lib.rs`, line 45.
fn raft_protocol_lib_45() {
    use raft_protocol::*;
    use std::collections::VecDeque;

    /// Steps one core, then handles everything that follows from it.
    fn run(cores: &mut [Core], node: NodeId, input: Input) {
        let mut inputs = VecDeque::from([(node, input)]);
        while let Some((node, input)) = inputs.pop_front() {
            let output = cores[node as usize - 1].step(input);
            if let Some(write) = output.write {
                inputs.push_back((node, Input::Persisted(write.number)));
            }
            for Envelope { to, message } in output.messages {
                inputs.push_back((to, Input::Receive { from: node, message }));
            }
        }
    }

    let voters = [(1, 101), (2, 102), (3, 103)].into(); // nodes and their disks
    let membership = Membership { voters, ..Default::default() };
    let mut cores = [1, 2, 3].map(|id| {
        Core::new(Start {
            id,
            settings: Settings {
                election_ticks: 10,
                heartbeat_ticks: 2,
                max_append_bytes: 1 << 20,
                max_inflight: 8,
                max_inflight_bytes: 8 << 20,
                max_uncommitted_bytes: 8 << 20,
                cache_bytes: 1 << 20,
                explain: false,
            },
            seed: id,
            hard_state: HardState::default(),
            base: SnapshotMeta { membership: membership.clone(), ..Default::default() },
            entries: Vec::new(),
            applied: 0,
            commit: 0,
            bootstrapped: true,
            state_lost: false,
        })
    });

    // Only the clock of node 1 runs, so its election timeout is the first to pass.
    while cores[0].status().role != Role::Leader {
        run(&mut cores, 1, Input::Tick);
    }
    run(&mut cores, 1, Input::Propose(vec!["x = 1".into()]));
    run(&mut cores, 1, Input::Tick); // tells the followers that the command is committed

    for core in &cores {
        assert_eq!(core.status().commit, 2); // index 1 is the leader's no-op
        assert_eq!(core.entries(2, 2, 100)[0].body, Body::Command("x = 1".into()));
    }
}

/// `raft/src/lib.rs`, line 63.
fn raft_lib_63() {
    use bytes::Bytes;
    use raft::replica::Options;
    use raft::store::{Rows, StoreError};
    use raft::{LogPosition, Machine, Replica};
    use std::time::Duration;

    /// Keeps the last command, and replies with the one before it.
    struct Last;

    impl Machine for Last {
        fn load(&mut self, _: &Rows) -> Result<(), StoreError> {
            Ok(()) // there is no cache to rebuild
        }
        fn apply(
            &mut self,
            rows: &mut Rows,
            at: LogPosition,
            command: &[u8],
        ) -> Result<Bytes, StoreError> {
            let before = self.read(rows, at.time_ms, b"")?;
            rows.put(b"last", command)?;
            Ok(before)
        }
        fn read(&self, rows: &Rows, _: u64, _query: &[u8]) -> Result<Bytes, StoreError> {
            Ok(rows.get(b"last")?.unwrap_or_default())
        }
    }

    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = std::env::temp_dir().join(format!("raft-doc-{}", std::process::id()));
    // A group of one member: it needs no network.
    let disk = world::disk::Disk::real(&directory)?;
    let options = Options::new(1, 1, [(1, "localhost:7011".to_owned())].into());
    let (replica, _end) = Replica::start(options, disk, Last).await?;
    while !replica.is_leader() {
        replica.changed().await;
    }

    let timeout = Duration::from_secs(5);
    replica.propose(Bytes::from("a"), timeout).await?;
    assert_eq!(replica.propose(Bytes::from("b"), timeout).await?, "a");
    assert_eq!(replica.read(Bytes::new(), timeout).await?, "b");
    std::fs::remove_dir_all(directory)?;
    Ok(())
    }
}

/// `raft/world/src/lib.rs`, line 93.
fn raft_world_lib_93() -> Result<(), impl std::fmt::Debug> {
    use world::disk::{Open, SimDisk, SimDiskOptions};

    let machine = SimDisk::new("node-1", 7, SimDiskOptions::default());
    let disk = machine.disk();
    let log = disk.open("log", Open::CreateNew)?;
    log.write_all_at(b"entry", 0)?;
    log.sync_data()?;
    disk.sync_dir("")?;

    machine.power_fail();

    assert_eq!(machine.disk().read("log", 100)?, b"entry");
    // Handles from before the failure are dead: a late write of the old process changes nothing.
    assert!(log.write_all_at(b"late", 0).is_err());
    Ok::<(), std::io::Error>(())
}

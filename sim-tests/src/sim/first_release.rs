//! A group of the first release, whose rows are converted when this build starts.
//!
//! Its directories are made by replicas of this build that are marked as of that release, and are
//! given its commands. Real ones are in `kv/tests/golden`.

use super::faults::between;
use super::nodes::Program;
use super::{KvCluster, trace};
use bytes::Bytes;
use ctrler_client::config::Group;
use kv_client::api::Op;
use kv_machine::KvMachine;
use kv_machine::command::{Command, Enter};
use raft::replica::{Fatal, Options};
use raft::session::Seq;
use raft::{Replica, identity};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use world::net::{BoxFuture, Hello, Server, Service};
use world::random::random_u64;
use world::sync::lock;

const LONG: Duration = Duration::from_secs(60);
const UID: u128 = 7;
/// The number of the first of a shard's keys. Other clients use the lower ones.
const FIRST_KEY: usize = 40;

/// Keys, and their values.
pub type Keys = BTreeMap<Vec<u8>, Vec<u8>>;
type Replicas = Arc<Mutex<BTreeMap<u64, Replica<KvMachine>>>>;

/// A port that serves only the other members.
struct Member(Replica<KvMachine>);

impl Service for Member {
    fn welcome(&self, peer: &Hello) -> Result<Hello, String> {
        self.0.welcome(peer)
    }

    fn mail(&self, peer: &Hello, _: u8, body: Bytes) {
        self.0.mail(peer, body);
    }

    fn call(&self, peer: &Hello, _: u8, deadline: Duration, body: Bytes) -> BoxFuture<Bytes> {
        self.0.call(peer, deadline, body)
    }
}

/// A member of group 1 that applies its log at level 1, and does nothing by itself.
fn old_server(options: Options, replicas: Replicas) -> Program {
    Arc::new(move |disk, _| {
        let (options, replicas) = (options.clone(), replicas.clone());
        Box::pin(async move {
            let (node, marked) = (options.node, disk.clone());
            let mark = move || {
                let (mut own, _lock) = identity::open(&marked, 1, node)?;
                own.first_release = true;
                identity::save(&marked, &own)
            };
            disk.job(mark).await?;
            let server = Server::bind("0.0.0.0:7000", options.limits.clone()).await;
            let server = server.map_err(|error| Fatal::Other(error.to_string()))?;
            let machine = KvMachine::new(1, Arc::default());
            let (replica, running) = Replica::start(options, disk, machine).await?;
            lock(&replicas).insert(node, replica.clone());
            tokio::spawn(server.serve(Arc::new(Member(replica))));
            running.await
        })
    })
}

/// Commits a command. To repeat it changes nothing that the test looks at.
async fn commit(replicas: &Replicas, command: Command) {
    loop {
        let leader = lock(replicas).values().find(|r| r.is_leader()).cloned();
        if let Some(leader) = leader
            && leader.propose(command.to_bytes(), LONG).await.is_ok()
        {
            return;
        }
        sleep(Duration::from_millis(50)).await;
    }
}

impl KvCluster {
    /// Lets group 1 of a new cluster join at level 1, store values of these lengths in each of
    /// four shards, and lose its power. Its next start is with this build.
    pub async fn begin_at_level_1(&self, lengths: &[usize]) -> Keys {
        self.kill_group(1);
        let members = self.members(1);
        let peers = BTreeMap::from_iter(members.iter().map(|n| (*n, self.address(1, *n))));
        let (replicas, mut programs) = (Replicas::default(), Vec::new());
        for node in members.iter().copied() {
            let mut options = Options::new(1, node, peers.clone());
            (self.options.adjust)(&mut options);
            let (key, old) = (self.key(1, node), old_server(options, replicas.clone()));
            programs.push((key, self.nodes.replace_program(key, old)));
        }
        self.start_group(1);
        commit(&replicas, Command::Bootstrap { id: UID }).await;
        let (at, servers) = (self.clone(), peers.into_values().collect());
        let group = (1, Group { servers, uid: UID });
        let join = async move { at.controller().join([group].into(), LONG).await };
        self.nodes.run(join).await.expect("it may join");
        let enter = Enter::new(&self.config().await);
        commit(&replicas, Command::Enter(enter)).await;

        let (mut keys, shards) = (Keys::new(), self.options.shards.min(4));
        for shard in 0..shards {
            commit(&replicas, Command::Open { shard }).await;
            // One member then has a shorter log.
            if shard == shards - 1 && members.len() > 2 {
                let node = members[random_u64() as usize % members.len()];
                lock(&replicas).remove(&node);
                self.nodes.kill(self.key(1, node));
            }
            for (seq, len) in (1..).zip(lengths) {
                let key = self.key_of(shard, FIRST_KEY + seq as usize);
                let value = vec![seq as u8; *len];
                keys.insert(key.clone(), value.clone());
                let (ops, session, acked) = (writes(key.into(), value.into()), 1, seq - 1);
                let seq = Seq {
                    session,
                    seq,
                    acked,
                };
                commit(&replicas, Command::Write { shard, seq, ops }).await;
            }
        }
        self.kill_group(1);
        for (key, program) in programs {
            self.nodes.replace_program(key, program);
        }
        keys
    }

    /// Fails the power of group 1 behind up to three steps of its conversion. Returns how often.
    pub async fn interrupt_conversion(&self) -> usize {
        let steps = || {
            let marks = trace::marks();
            marks
                .get("upgrade: a step of the conversion is not the last")
                .copied()
        };
        for failures in 0..3 {
            let (before, since) = (steps(), world::clock::now());
            while steps() == before {
                if since.elapsed() > LONG / 6 {
                    return failures;
                }
                sleep(between(1, 3)).await;
            }
            self.kill_group(1);
            sleep(between(1, 300)).await;
            self.start_group(1);
        }
        3
    }

    /// Checks that each of these keys is whole, and appends to it.
    ///
    /// # Panics
    /// When one is not (I7).
    pub async fn are_whole(&self, keys: &mut Keys) {
        let (at, expected) = (self.clone(), keys.clone());
        let check = async move {
            let client = at.client();
            for (key, value) in expected {
                let found = client.get(&key).await.expect("I17: it is served");
                assert!(
                    found.as_deref() == Some(&value[..]),
                    "I7: {key:?} is not whole"
                );
                let len = client.append(&key, b"+").await;
                assert_eq!(len, Ok(value.len() as u64 + 1), "I7: {key:?}");
            }
        };
        self.nodes.run(check).await;
        keys.values_mut().for_each(|value| value.push(b'+'));
    }
}

/// One of the ways in which an absent key comes to have this value.
fn writes(key: Bytes, mut value: Bytes) -> Vec<Op> {
    let head = value.split_to(random_u64() as usize % (value.len() + 1));
    let (put, append) = (
        |value| Op::Put {
            key: key.clone(),
            value,
        },
        |value| Op::Append {
            key: key.clone(),
            value,
        },
    );
    let delete = Op::Delete { key: key.clone() };
    match random_u64() % 3 {
        0 => vec![append(head), append(value)],
        1 => vec![put(value.clone()), put(head), append(value)],
        _ => vec![put(value.clone()), delete, append(head), append(value)],
    }
}

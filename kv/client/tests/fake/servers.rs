//! A scripted cluster: one controller, and two groups of two members.

use bytes::Bytes;
use ctrler_client::config::{Config, Group, Record};
use kv_client::api::{FORWARD_CHANNEL, Op, Outcome, Request, Response};
use kv_client::{Client, slot};
use kv_redis::memory::Memory;
use kv_redis::{Keyspace, KeyspaceMut};
use raft_api::{Refusal, Seq};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::net::{BoxFuture, Hello, Limits, Server, Service};

/// Keys that one step of a scan returns, besides others at the same place.
const PAGE: usize = 5;

/// What a leader does with its next write, instead of executing and answering it.
#[derive(Clone, Debug)]
pub enum Twist {
    /// Execute it, and never answer.
    LoseAnswer,
    /// Drop it, and never answer.
    LoseRequest,
    /// Execute it, and answer this.
    ExecuteBut(Response),
    /// Answer this, and do nothing.
    Answer(Response),
    /// Execute it, and answer after this time.
    After(Duration),
}

/// The state of a group, shared by its members.
#[derive(Default)]
pub struct State {
    pub rows: Memory,
    /// Number of shards of the cluster, by which a scan finds its keys.
    pub shards: u32,
    /// The replies of each session, in order of their numbers.
    pub sessions: BTreeMap<u64, Vec<Vec<Outcome>>>,
    /// Number of sessions opened.
    pub opened: u64,
    pub leader: u64,
    pub twists: VecDeque<Twist>,
    /// Every write that reached the leader.
    pub seen: Vec<Seq>,
    /// The answer to every request, while the group does not serve the shard.
    pub gone: Option<Response>,
    pub members: BTreeMap<u64, String>,
    /// The cluster id that its members announce.
    pub cluster: u128,
}

impl State {
    fn write(&mut self, seq: Seq, ops: Vec<Op>) -> Response {
        let Some(replies) = self.sessions.get_mut(&seq.session) else {
            return Response::Refused(Refusal::SessionExpired);
        };
        let last = replies.len() as u64;
        if seq.acked >= seq.seq {
            return Response::Refused(Refusal::Malformed);
        }
        if seq.seq <= last {
            return Response::Written(replies[seq.seq as usize - 1].clone());
        }
        if seq.seq > last + 1 {
            return Response::Refused(Refusal::Gap(last));
        }
        let mut rows = self.rows.clone();
        let mut outcomes: Vec<Outcome> = ops.iter().map(|op| run(&mut rows, op)).collect();
        match outcomes.iter().position(Outcome::fails) {
            Some(at) => {
                let failed = outcomes[at].clone();
                outcomes.fill(Outcome::Aborted);
                outcomes[at] = failed;
            }
            None => self.rows = rows,
        }
        replies.push(outcomes.clone());
        Response::Written(outcomes)
    }

    /// Keys of a shard from a place on. A place is a hash slot and a checksum of the key.
    fn scan(&self, shard: u32, from: u64) -> Response {
        let place = |key: &Bytes| u64::from(slot::slot(key)) << 32 | u64::from(slot::crc16(key));
        let mut keys = self.rows.keys();
        keys.retain(|key| slot::shard(key, self.shards) == shard && place(key) >= from);
        keys.sort_by_key(place);
        let next = keys.get(PAGE).map(place);
        keys.retain(|key| next.is_none_or(|next| place(key) < next));
        Response::Keys { keys, next }
    }
}

fn run(rows: &mut Memory, op: &Op) -> Outcome {
    let Ok(outcome) = match op {
        Op::Append { key, value } => {
            let before = rows.stat(key).map(|stat| stat.map_or(0, |stat| stat.len));
            before.and_then(|before| {
                rows.write(key, before, value)?;
                let len = (before + value.len()) as u64;
                Ok(Outcome::Written { len })
            })
        }
        Op::Put { key, value } => {
            let len = value.len() as u64;
            let set = rows.set(key, value.clone(), None);
            set.map(|()| Outcome::Written { len })
        }
        Op::Expect { key, version } => {
            rows.stat(key)
                .map(|stat| match stat.map(|stat| stat.version) == *version {
                    true => Outcome::Unchanged,
                    false => Outcome::Changed,
                })
        }
        Op::Redis(op) => op.execute(rows).map(Outcome::Reply),
        other => panic!("not in the script: {other:?}"),
    };
    outcome
}

/// One member of a group.
struct Member {
    group: u64,
    node: u64,
    state: Arc<Mutex<State>>,
}

/// The controller's cluster id.
pub const CLUSTER: u128 = 7;

pub fn hello(cluster: u128, group: u64, node: u64) -> Hello {
    Hello {
        protocol: world::net::PROTOCOL,
        cluster: Some(cluster),
        group: Some(group),
        node,
        disk: 1,
        boot: 1,
        nonce: 1,
        to: None,
        before: Vec::new(),
        level: 1,
        address: String::new(),
        era: 0,
        next: 0,
        registered: false,
        ..Hello::client()
    }
}

fn answer(response: Response) -> BoxFuture<Bytes> {
    let bytes = Bytes::from(postcard::to_vec(&response).expect("plain data"));
    Box::pin(async move { bytes })
}

impl Service for Member {
    fn welcome(&self, _peer: &Hello) -> Result<Hello, String> {
        let cluster = self.state.lock().expect("no panic holds it").cluster;
        Ok(hello(cluster, self.group, self.node))
    }
    fn mail(&self, _peer: &Hello, _channel: u8, _body: Bytes) {}
    fn call(
        &self,
        _peer: &Hello,
        channel: u8,
        _deadline: Duration,
        body: Bytes,
    ) -> BoxFuture<Bytes> {
        if channel == ctrler_client::level::CHANNEL {
            return answer(Response::Malformed(format!("channel {channel}")));
        }
        let request: Request = postcard::from_bytes(&body).expect("a request");
        let mut state = self.state.lock().expect("no panic holds it");
        if let Some(gone) = &state.gone {
            return answer(gone.clone());
        }
        // A follower forwards what arrives on the channel for that, here by acting as the leader.
        if state.leader != self.node && channel != FORWARD_CHANNEL {
            let leader = state
                .members
                .get(&state.leader)
                .map(|at| (state.leader, at.clone()));
            return answer(Response::NotLeader(leader));
        }
        match request {
            Request::Open { .. } => {
                state.opened += 1;
                let id = state.opened;
                state.sessions.insert(id, Vec::new());
                answer(Response::Session(id))
            }
            Request::Close { session, .. } => {
                state.sessions.remove(&session);
                answer(Response::Closed)
            }
            Request::Get { key, .. } => {
                let Ok(value) = state.rows.get(&key);
                answer(Response::Value(value))
            }
            Request::Read { reads, .. } => {
                let replies = reads.iter().map(|read| {
                    let Ok(reply) = read.execute(&mut state.rows);
                    reply
                });
                answer(Response::Replies(replies.collect()))
            }
            Request::Scan { shard, from, .. } => answer(state.scan(shard, from)),
            Request::Write { seq, ops, .. } => {
                state.seen.push(seq);
                match state.twists.pop_front() {
                    None => answer(state.write(seq, ops)),
                    Some(Twist::LoseAnswer) => {
                        state.write(seq, ops);
                        Box::pin(std::future::pending())
                    }
                    Some(Twist::LoseRequest) => Box::pin(std::future::pending()),
                    Some(Twist::ExecuteBut(response)) => {
                        state.write(seq, ops);
                        answer(response)
                    }
                    Some(Twist::Answer(response)) => answer(response),
                    Some(Twist::After(pause)) => {
                        let reply = state.write(seq, ops);
                        let bytes = Bytes::from(postcard::to_vec(&reply).expect("plain data"));
                        Box::pin(async move {
                            tokio::time::sleep(pause).await;
                            bytes
                        })
                    }
                }
            }
            other => panic!("not in the script: {other:?}"),
        }
    }
}

/// How the controller differs from one that answers with the current configuration.
#[derive(Default)]
pub struct Control {
    /// It answers "busy" to everything.
    pub down: bool,
    /// Current addresses of groups that differ from the configuration's.
    pub moved: BTreeMap<u64, Group>,
    /// A configuration number and the group that owned all shards up to it.
    pub former: Option<(u64, u64)>,
    /// How often each old configuration was read.
    pub asked: BTreeMap<u64, usize>,
}

/// The controller.
struct Ctrler(Arc<Mutex<Config>>, Arc<Mutex<Control>>);

impl Ctrler {
    fn record(&self, group: u64) -> Option<Record> {
        let control = self.1.lock().expect("no panic holds it");
        let config = self.0.lock().expect("no panic holds it");
        let info = control.moved.get(&group).or(config.groups.get(&group))?;
        Some(Record {
            group: info.clone(),
            settled: 1,
            holds: true,
            left: None,
        })
    }

    fn config(&self, num: Option<u64>) -> Config {
        let mut control = self.1.lock().expect("no panic holds it");
        let mut config = self.0.lock().expect("no panic holds it").clone();
        if let Some(num) = num.filter(|num| *num < config.num) {
            *control.asked.entry(num).or_default() += 1;
            config.num = num;
            if let Some((through, owner)) = control.former
                && num <= through
            {
                config.shards.fill(Some(owner));
            }
        }
        config
    }
}

impl Service for Ctrler {
    fn welcome(&self, _peer: &Hello) -> Result<Hello, String> {
        Ok(hello(CLUSTER, 0, 1))
    }
    fn mail(&self, _peer: &Hello, _channel: u8, _body: Bytes) {}
    fn call(
        &self,
        _peer: &Hello,
        channel: u8,
        _deadline: Duration,
        body: Bytes,
    ) -> BoxFuture<Bytes> {
        use ctrler_client::api::{Request, Response};
        if channel == ctrler_client::level::CHANNEL {
            return answer(kv_client::api::Response::Malformed(format!(
                "channel {channel}"
            )));
        }
        let response = match postcard::from_bytes::<Request>(&body).expect("a request") {
            _ if self.1.lock().expect("no panic holds it").down => Response::Busy,
            Request::Query(num) => Response::Config(self.config(num)),
            Request::Cluster => Response::Cluster {
                cluster: CLUSTER,
                shards: 1,
                latest: 1,
            },
            Request::Record(group) => Response::Record(self.record(group)),
            // Older controllers do not know it.
            Request::Members => Response::Malformed("an unknown request".into()),
            other => panic!("not in the script: {other:?}"),
        };
        let bytes = Bytes::from(postcard::to_vec(&response).expect("plain data"));
        Box::pin(async move { bytes })
    }
}

/// The cluster and a client. Group 1 owns the only shard.
pub struct World {
    pub config: Arc<Mutex<Config>>,
    pub control: Arc<Mutex<Control>>,
    pub groups: BTreeMap<u64, Arc<Mutex<State>>>,
    pub ctrlers: Vec<String>,
    pub client: Client,
}

/// A server on the next free port.
async fn bind() -> Server {
    static NEXT: AtomicU16 = AtomicU16::new(21_000);
    for _ in 0..1000 {
        let port = NEXT.fetch_add(1, Ordering::Relaxed);
        if let Ok(server) = Server::bind(&format!("127.0.0.1:{port}"), Limits::default()).await {
            return server;
        }
    }
    panic!("no free port");
}

/// Starts the cluster, and a client with this timeout.
pub async fn start(deadline: Duration) -> World {
    let mut groups = BTreeMap::new();
    let mut config = Config {
        num: 1,
        shards: vec![Some(1)],
        holders: vec![Some(1)],
        ..Config::default()
    };
    for group in [1, 2] {
        let state = Arc::new(Mutex::new(State {
            leader: 1,
            cluster: CLUSTER,
            shards: 1,
            ..State::default()
        }));
        for node in [1, 2] {
            let server = bind().await;
            let at = server.local_addr().to_string();
            state.lock().expect("new").members.insert(node, at);
            let service = Arc::new(Member {
                group,
                node,
                state: state.clone(),
            });
            tokio::spawn(server.serve(service));
        }
        let servers = state
            .lock()
            .expect("new")
            .members
            .values()
            .cloned()
            .collect();
        config.groups.insert(
            group,
            Group {
                servers,
                uid: u128::from(group),
            },
        );
        groups.insert(group, state);
    }
    let config = Arc::new(Mutex::new(config));
    let server = bind().await;
    let ctrlers = vec![server.local_addr().to_string()];
    let control = Arc::new(Mutex::new(Control::default()));
    let service = Arc::new(Ctrler(config.clone(), control.clone()));
    tokio::spawn(server.serve(service));
    let client = Client::builder(ctrlers.clone())
        .timeout(deadline)
        .build()
        .expect("well-formed addresses");
    World {
        config,
        control,
        groups,
        ctrlers,
        client,
    }
}

impl World {
    /// Opens the session by setting a key.
    pub async fn open_session(&self, key: &[u8], value: &[u8]) {
        let put = self.client.put(key, value).await;
        put.expect("nothing is in the way");
    }
    pub fn config(&self) -> std::sync::MutexGuard<'_, Config> {
        self.config.lock().expect("no panic holds it")
    }
    pub fn control(&self) -> std::sync::MutexGuard<'_, Control> {
        self.control.lock().expect("no panic holds it")
    }
    pub fn group(&self, group: u64) -> std::sync::MutexGuard<'_, State> {
        self.groups[&group].lock().expect("no panic holds it")
    }
    /// A member of a group without its port.
    pub fn member(&self, group: u64, node: u64) -> Arc<dyn Service> {
        let state = self.groups[&group].clone();
        Arc::new(Member { group, node, state })
    }
    pub fn twist(&self, twists: impl IntoIterator<Item = Twist>) {
        self.group(1).twists.extend(twists);
    }
    pub fn row(&self, key: &str) -> String {
        let Ok(row) = self
            .group(1)
            .rows
            .get(&Bytes::copy_from_slice(key.as_bytes()));
        String::from_utf8(row.unwrap_or_default().to_vec()).expect("text")
    }
}

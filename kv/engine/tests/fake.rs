//! Two groups that answer from a script, in the engine's own process. Group 1 has shard 0.

use bytes::Bytes;
use ctrler_client::api as ctrler;
use ctrler_client::config::{Config, Group, GroupId};
use kv_engine::local::LocalServer;
use kv_engine::timeouts::CommandTime;
use kv_engine::{Caller, Cluster, Engine, Port, Settings};
use kv_wire::api::{Request, Response};
use kv_wire::step::Step;
use kv_wire::txn::Call;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use world::codec::{decode, encode};
use world::net::{BoxFuture, Hello, Limits, Server, Service};
use world::sync::lock;

const CLUSTER: u128 = 7;
const TIMEOUT: Duration = Duration::from_secs(4);
/// A key of shard 0, and one of shard 1.
pub const KEYS: [&str; 2] = ["b", "a"];

/// The kinds of request that are due, in their order, each with its answer. `None`: it is lost.
/// Sessions are opened without being due.
#[derive(Default)]
pub struct Groups(Mutex<VecDeque<(&'static str, Option<Response>)>>);

fn kind(request: &Request) -> &'static str {
    match request {
        Request::Open { .. } => "open",
        Request::Write { ops, .. } if ops.is_empty() => "filler",
        Request::Write { .. } => "write",
        Request::Read { .. } => "read",
        Request::Step { step, .. } => match **step {
            Step::Shared(_) => "shared",
            Step::Run(_) => "run",
            Step::Begin(..) => "begin",
            _ => "another step",
        },
        Request::Txn { call, .. } => match **call {
            Call::NumberedQueue(_) => "queue",
            Call::Questions(_) => "questions",
            Call::ReadKeys { .. } => "look",
            _ => "another call",
        },
        _ => "another request",
    }
}

impl LocalServer for Groups {
    fn leads(&self, _: u128, _: GroupId) -> Option<String> {
        Some("127.0.0.1:1".into())
    }

    fn call(self: Arc<Self>, request: Request, _: Duration) -> BoxFuture<Response> {
        let is_due = |(due, _): &(&str, _)| *due == kind(&request);
        if kind(&request) == "open" && !lock(&self.0).front().is_some_and(is_due) {
            return Box::pin(async { Response::Session(1) });
        }
        let (due, answer) = lock(&self.0).pop_front().unwrap_or(("nothing", None));
        assert_eq!(kind(&request), due, "{request:?}");
        match answer {
            Some(answer) => Box::pin(async { answer }),
            None => Box::pin(std::future::pending()),
        }
    }
}

struct Controller;

impl Service for Controller {
    fn welcome(&self, _: &Hello) -> Result<Hello, String> {
        Ok(Hello {
            cluster: Some(CLUSTER),
            group: Some(0),
            node: 1,
            level: 1,
            ..Hello::client()
        })
    }

    fn mail(&self, _: &Hello, _: u8, _: Bytes) {}

    fn call(&self, _: &Hello, channel: u8, _: Duration, body: Bytes) -> BoxFuture<Bytes> {
        let group = |id: GroupId| {
            let (servers, uid) = (Vec::new(), id.into());
            (id, Group { servers, uid })
        };
        let answer = encode(
            &match decode(&body).filter(|_| channel == ctrler::CHANNEL) {
                Some(ctrler::Request::Cluster) => ctrler::Response::Cluster {
                    cluster: CLUSTER,
                    shards: 2,
                    latest: 1,
                },
                Some(ctrler::Request::Query(_)) => ctrler::Response::Config(Config {
                    num: 1,
                    shards: vec![Some(1), Some(2)],
                    holders: vec![Some(1), Some(2)],
                    groups: [group(1), group(2)].into(),
                    ..Config::default()
                }),
                _ => ctrler::Response::Malformed("an unknown request".into()),
            },
        );
        Box::pin(async { answer })
    }
}

/// An engine, and one connection of its proxy port.
pub struct World {
    groups: Arc<Groups>,
    pub engine: Arc<Engine>,
    pub caller: Caller,
}

impl World {
    pub async fn start() -> World {
        let server = Server::bind("127.0.0.1:7000", Limits::default()).await;
        tokio::spawn(server.expect("a free port").serve(Arc::new(Controller)));
        let groups = Arc::<Groups>::default();
        let server: Weak<Groups> = Arc::downgrade(&groups);
        let cluster = Cluster::new(Settings {
            timeout: TIMEOUT,
            server: Some(server),
            ..Settings::new(vec!["127.0.0.1:7000".into()])
        });
        let caller = Caller {
            client: 0,
            port: Port::Proxy,
            time: CommandTime::PerStep(TIMEOUT),
            in_doubt: Arc::default(),
            retry_reason: None,
        };
        World {
            groups,
            engine: Engine::new(cluster, None),
            caller,
        }
    }

    /// Executes work, which must make exactly these requests.
    pub async fn execute<W: kv_engine::Work>(
        &self,
        work: W,
        script: impl IntoIterator<Item = (&'static str, Option<Response>)>,
    ) -> W::Done {
        self.run(self.engine.execute(work, &self.caller), script)
            .await
    }

    /// Awaits any call, which must make exactly these requests.
    pub async fn run<T>(
        &self,
        call: impl Future<Output = T>,
        script: impl IntoIterator<Item = (&'static str, Option<Response>)>,
    ) -> T {
        lock(&self.groups.0).extend(script);
        let done = call.await;
        assert_eq!(*lock(&self.groups.0), [], "these were not asked for");
        done
    }
}

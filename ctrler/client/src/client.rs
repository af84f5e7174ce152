//! The client of the controllers: a method per request.

mod users;

use crate::api::{Change, Request, Response};
use crate::config::{Config, ConfigNum, Group, GroupId, MembershipIndex, Record, ShardId};
use crate::connection::{ControllerConn, Failure};
use crate::error::{ClientError, unexpected};
use crate::finder::Finder;
use crate::level;
use crate::session::Session;
use futures_util::future::join_all;
use raft_api::{MemberChange, Members, ReplicaStatus};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot};
use world::codec::{decode, encode};
use world::net::{CallError, Hello};

/// Most changes of one client in progress. Above it, a change fails with
/// [`ClientError::Unavailable`] without being sent.
pub const MAX_WAITING: usize = 256;

/// A client of the controllers. Cheap to clone. Clones share connections and one session, in which
/// changes are made one after the other, each exactly once.
///
/// Every method takes the deadline of the whole call, retries included, and fails with
/// [`ClientError`]. Dropping a call is safe: a change that was not sent never will be, and one that
/// was sent is completed in the background.
#[derive(Clone)]
pub struct Client {
    conn: Arc<ControllerConn>,
    session: Arc<Mutex<Session>>,
    waiting: Arc<Semaphore>,
    /// The result of [`Client::choose_cluster`].
    chosen: Arc<OnceLock<u128>>,
}

impl Client {
    /// A client of the controllers at these addresses, `host:port` each. `hello` returns the
    /// greeting for each new connection.
    pub fn new(servers: Vec<String>, hello: Arc<dyn Fn() -> Hello + Send + Sync>) -> Client {
        let chosen = Arc::<OnceLock<u128>>::default();
        let cluster = chosen.clone();
        let hello = Arc::new(move || {
            let own = hello();
            let cluster = own.cluster.or(cluster.get().copied());
            Hello { cluster, ..own }
        });
        let client = Client::of(Finder::new(servers, hello.clone()), hello);
        Client { chosen, ..client }
    }

    /// For Holdfast's own servers: a client that shares their finder, and talks only to the cluster
    /// that it has found.
    #[doc(hidden)]
    pub fn with_finder(finder: &Finder, hello: Arc<dyn Fn() -> Hello + Send + Sync>) -> Client {
        let shared = finder.clone();
        let hello = move || {
            let own = hello();
            let cluster = own.cluster.or_else(|| shared.cluster());
            Hello { cluster, ..own }
        };
        Client::of(finder.clone(), Arc::new(hello))
    }

    fn of(finder: Finder, hello: Arc<dyn Fn() -> Hello + Send + Sync>) -> Client {
        Client {
            conn: Arc::new(ControllerConn::new(finder, hello)),
            session: Arc::new(Mutex::new(Session::default())),
            waiting: Arc::new(Semaphore::new(MAX_WAITING)),
            chosen: Arc::default(),
        }
    }

    /// The configuration of this number, or the latest one. Reading the latest is linearizable.
    pub async fn query(
        &self,
        num: Option<ConfigNum>,
        deadline: Duration,
    ) -> Result<Config, ClientError> {
        match self.read(Request::Query(num), deadline).await? {
            Response::Config(config) => Ok(config),
            other => Err(unexpected(other)),
        }
    }

    /// The configuration that a group in configuration `after` may enter next. Configurations that
    /// change nothing for the group are skipped. [`ClientError::Invalid`] when there is none yet.
    pub async fn next(
        &self,
        group: GroupId,
        after: ConfigNum,
        deadline: Duration,
    ) -> Result<Config, ClientError> {
        match self.read(Request::Next { group, after }, deadline).await? {
            Response::Config(config) => Ok(config),
            other => Err(unexpected(other)),
        }
    }

    /// The cluster's id, its number of shards, and the number of the latest configuration.
    pub async fn cluster(&self, deadline: Duration) -> Result<(u128, u32, ConfigNum), ClientError> {
        match self.read(Request::Cluster, deadline).await? {
            Response::Cluster {
                cluster,
                shards,
                latest,
            } => Ok((cluster, shards, latest)),
            other => Err(unexpected(other)),
        }
    }

    /// The feature level of the cluster, read linearizably. The result is always `Some`.
    pub async fn level(&self, deadline: Duration) -> Result<Option<u32>, ClientError> {
        Ok(Some(
            self.conn.level(&level::Request::Level, deadline).await?,
        ))
    }

    /// Raises the level of the cluster to at least `to`, for good, and returns the level. The
    /// controllers check their own builds, but not those of the groups: `kvctl upgrade finish`
    /// does. To repeat it is safe.
    pub async fn raise_level(&self, to: u32, deadline: Duration) -> Result<u32, ClientError> {
        self.conn.level(&level::Request::Raise(to), deadline).await
    }

    /// Adds groups. Returns the number of the new configuration.
    pub async fn join(
        &self,
        groups: BTreeMap<GroupId, Group>,
        deadline: Duration,
    ) -> Result<ConfigNum, ClientError> {
        self.change(Change::Join(groups), deadline).await
    }

    /// Removes groups. Returns the number of the new configuration, before the groups have handed
    /// off their shards: [`Record::has_left`] says when they have.
    pub async fn leave(
        &self,
        groups: Vec<GroupId>,
        deadline: Duration,
    ) -> Result<ConfigNum, ClientError> {
        self.change(Change::Leave(groups), deadline).await
    }

    /// Moves a shard to a group and pins it there. Returns the number of the configuration in which
    /// it is, which is a new one unless the shard was pinned there already.
    pub async fn move_shard(
        &self,
        shard: ShardId,
        group: GroupId,
        deadline: Duration,
    ) -> Result<ConfigNum, ClientError> {
        self.change(Change::Move(shard, group), deadline).await
    }

    /// Removes the pin of a shard. Returns the number of the configuration in which it has none.
    pub async fn unpin(
        &self,
        shard: ShardId,
        deadline: Duration,
    ) -> Result<ConfigNum, ClientError> {
        self.change(Change::Unpin(shard), deadline).await
    }

    /// Reports that a group has completed its migrations for every configuration up to `through`,
    /// its current addresses, and whether it holds data of any shard.
    pub async fn settled(
        &self,
        group: GroupId,
        info: Group,
        through: ConfigNum,
        holds: bool,
        deadline: Duration,
    ) -> Result<(), ClientError> {
        let report = Change::Settled {
            group,
            info,
            through,
            holds,
        };
        self.change(report, deadline).await.map(|_| ())
    }

    /// Reports where the members of a group are reached. `at`: the membership that this is from, or
    /// `None` when an operator says so.
    pub async fn addresses(
        &self,
        group: GroupId,
        info: Group,
        at: Option<MembershipIndex>,
        deadline: Duration,
    ) -> Result<(), ClientError> {
        let report = Change::Addresses { group, info, at };
        self.change(report, deadline).await.map(|_| ())
    }

    /// From which membership of a group the addresses in its record are. `None` when the group has
    /// reported none.
    pub async fn membership(
        &self,
        group: GroupId,
        deadline: Duration,
    ) -> Result<Option<MembershipIndex>, ClientError> {
        match self.read(Request::Membership(group), deadline).await? {
            Response::Membership(at) => Ok(at),
            other => Err(unexpected(other)),
        }
    }

    /// The controllers' record of a group. `None` when the group never joined.
    pub async fn record(
        &self,
        group: GroupId,
        deadline: Duration,
    ) -> Result<Option<Record>, ClientError> {
        match self.read(Request::Record(group), deadline).await? {
            Response::Record(record) => Ok(record),
            other => Err(unexpected(other)),
        }
    }

    /// The records of all groups that ever joined.
    pub async fn records(
        &self,
        deadline: Duration,
    ) -> Result<BTreeMap<GroupId, Record>, ClientError> {
        match self.read(Request::Records, deadline).await? {
            Response::Records(records) => Ok(records),
            other => Err(unexpected(other)),
        }
    }

    /// Hands leadership over to this controller, or to any. Returns the number of the new leader.
    pub async fn transfer(&self, to: Option<u64>, deadline: Duration) -> Result<u64, ClientError> {
        match self.read(Request::Transfer(to), deadline).await? {
            Response::Leader(leader) => Ok(leader),
            other => Err(unexpected(other)),
        }
    }

    /// The controllers, as their leader knows them, or else one that answers.
    pub async fn members(&self, deadline: Duration) -> Result<Members, ClientError> {
        let mut best = Members::best(self.conn.members(deadline).await);
        // Those that are known may all have been removed.
        if best.as_ref().is_some_and(|best| best.leader.is_none()) {
            let known = self.seeds();
            join_all(known.iter().map(|server| self.finder().exchange(server))).await;
            if self.seeds() != known {
                best = Members::best(self.conn.members(deadline).await).or(best);
            }
        }
        best.ok_or_else(|| ClientError::Unavailable("no controller answers".to_owned()))
    }

    /// Changes the controllers. Returns the number of the controller that this concerns.
    pub async fn change_members(
        &self,
        change: MemberChange,
        deadline: Duration,
    ) -> Result<u64, ClientError> {
        match self.read(Request::ChangeMembers(change), deadline).await? {
            Response::Member(node) => Ok(node),
            other => Err(unexpected(other)),
        }
    }

    /// The addresses of the present controllers by their own account; empty until a request was
    /// answered.
    pub fn controllers(&self) -> Vec<String> {
        self.conn.finder.addresses(0, &[])
    }

    /// For Holdfast's own programs: what knows where the controllers and the groups are.
    #[doc(hidden)]
    pub fn finder(&self) -> &Finder {
        &self.conn.finder
    }

    /// For Holdfast's own programs: the addresses at which it looks for controllers.
    #[doc(hidden)]
    pub fn seeds(&self) -> Vec<String> {
        self.conn.servers()
    }

    /// For Holdfast's own programs: see [`crate::leader`].
    #[doc(hidden)]
    pub async fn call_leader<T: serde::de::DeserializeOwned>(
        &self,
        channel: u8,
        request: &impl serde::Serialize,
        changes: bool,
        deadline: Duration,
    ) -> Result<T, ClientError> {
        let body = world::codec::encode_versioned(request);
        let answer = self
            .conn
            .call_leader(channel, body, changes, deadline)
            .await?;
        self.conn.learn();
        Ok(answer)
    }

    /// The address of every controller, with its status or why it did not answer.
    pub async fn status(&self, deadline: Duration) -> Vec<(String, Result<ReplicaStatus, String>)> {
        self.status_at(self.conn.servers(), deadline).await
    }

    /// Each of these addresses, with the status of the controller there or why it did not answer.
    /// All are asked at the same time.
    pub async fn status_at(
        &self,
        servers: Vec<String>,
        deadline: Duration,
    ) -> Vec<(String, Result<ReplicaStatus, String>)> {
        let mut pages = Vec::new();
        for server in servers {
            let conn = self.conn.clone();
            let asked = server.clone();
            pages.push((
                server,
                world::sync::spawn(async move {
                    match conn.ask(&asked, encode(&Request::Status), deadline).await {
                        Ok(reply) => match decode(&reply) {
                            Some(Response::Status(status)) => Ok(status),
                            Some(other) => Err(unexpected(other).to_string()),
                            None => Err("an answer that this version does not know".into()),
                        },
                        Err(error) => Err(error.to_string()),
                    }
                }),
            ));
        }
        let mut answers = Vec::new();
        for (server, page) in pages {
            let page = page.await.unwrap_or_else(|e| Err(e.to_string()));
            answers.push((server, page));
        }
        answers
    }

    /// Checks that a controller is reachable. Sends one request to each, and returns when the first
    /// answers. The errors are in the order of the addresses.
    pub async fn reach(&self, deadline: Duration) -> Result<(), Vec<CallError>> {
        let servers = self.conn.servers();
        let (answers, mut answered) = mpsc::channel(servers.len().max(1));
        for (server, number) in servers.into_iter().zip(0..) {
            let (conn, answers) = (self.conn.clone(), answers.clone());
            world::sync::spawn(async move {
                let body = encode(&Request::Status);
                let answer = conn.ask(&server, body, deadline).await;
                let _ = answers.send((number, answer)).await;
            });
        }
        drop(answers);
        let mut errors: BTreeMap<usize, CallError> = BTreeMap::new();
        while let Some((number, answer)) = answered.recv().await {
            match answer {
                Ok(_) => return Ok(()),
                Err(error) => errors.insert(number, error),
            };
        }
        Err(errors.into_values().collect())
    }

    /// Asks the controllers for their cluster, and from then on talks only to that of the majority
    /// of the addresses. Without a majority it waits for all answers, until the deadline.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the answers name several clusters, and none has a majority.
    pub async fn choose_cluster(&self, deadline: Duration) -> Result<(), ClientError> {
        if let Some(cluster) = self.conn.choose_cluster(deadline).await? {
            (self.conn).keep_links_to(*self.chosen.get_or_init(|| cluster));
        }
        Ok(())
    }

    /// Closes the session. Optional: controllers drop an idle session after an hour. A short-lived
    /// program that made changes should call it before it exits.
    pub async fn close(&self, deadline: Duration) {
        let session = self.session.lock().await.take();
        if let Some(session) = session {
            let _ = self.conn.send(&Request::Close(session), deadline).await;
        }
    }

    async fn read(&self, request: Request, deadline: Duration) -> Result<Response, ClientError> {
        match self.conn.send(&request, deadline).await {
            Ok(Response::Invalid(reason)) => Err(ClientError::Invalid(reason)),
            Ok(response) => {
                self.conn.learn();
                Ok(response)
            }
            // A read has no effect, so it does not matter whether it was served.
            Err(Failure { reason, .. }) => Err(ClientError::Unavailable(reason)),
        }
    }

    /// Makes a change in a task of its own. If the call is dropped, the change's number in the
    /// session is still answered before the next change takes another.
    async fn change(&self, change: Change, deadline: Duration) -> Result<ConfigNum, ClientError> {
        let Ok(permit) = self.waiting.clone().try_acquire_owned() else {
            return Err(ClientError::Unavailable(format!(
                "{MAX_WAITING} changes of this client are waiting already"
            )));
        };
        let (mut result, waiting) = oneshot::channel();
        let (conn, session) = (self.conn.clone(), self.session.clone());
        let until = world::clock::now() + deadline;
        world::sync::spawn(async move {
            let _permit = permit;
            let turn = tokio::select! {
                biased;
                // The call was dropped before the change was sent.
                _ = result.closed() => return,
                turn = world::clock::timeout(deadline, session.lock()) => turn,
            };
            let outcome = match turn {
                Ok(mut session) => session.change(&conn, change, until).await,
                Err(_) => Err(ClientError::Unavailable(
                    "earlier changes are still waiting".into(),
                )),
            };
            let _ = result.send(outcome);
        });
        waiting
            .await
            .unwrap_or_else(|_| Err(ClientError::Unknown("this process is shutting down".into())))
    }
}

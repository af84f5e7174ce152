//! What all clients of a crowd share: the cluster, their users, and what the plan promises them.

use super::chance::{one_in, pick};
use super::jobs::Jobs;
use super::round::{Doubts, PREFIX, Rounds};
use crate::campaign::crowd::{Crowd, Habit};
use crate::sim::conditions::progress::Ahead;
use crate::sim::conditions::{self, Groups, Wait};
use crate::sim::redis::command;
use crate::sim::trace::now_us;
use crate::sim::{Key, KvCluster, RedisPort};
use ctrler_client::config::GroupId;
use ctrler_client::users::{self, Users};
use kv_client::Client;
use kv_redis::Reply;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;
use world::net::Hello;
use world::random::random_u64;

/// The highest database that any client of a crowd uses.
pub const LAST_DATABASE: u8 = ASIDE[ASIDE.len() - 1];
/// The teams use the databases below this one. Dialogues use this one too.
const DATABASES: u8 = 3;
/// Those of its consumers, census, cache, fields, evictions, soloists, three of dialogues, and
/// that of its workers.
pub const ASIDE: [u8; 10] = [4, 5, 6, 7, 8, 9, 10, 11, 12, 13];
/// The value of `notify-keyspace-events` in a plan whose crowd notifies.
pub(super) const NOTIFIED: &str = "KA";
/// The password of all its users, and the cheapest hash of that.
pub(super) const PASSWORD: &str = "word";
const HASH: &str =
    "$argon2id$v=19$m=8,t=1,p=1$Y7nDTSl5bhismYRCZ/7Dhw$23gk4elDoJQZaVQugLqjNXOH9yV3haWRe/DuVhJPkXI";

/// The servers' timeout, unless the plan has another.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The most clients that a team has besides those of the plan: Rust clients, and one that closes.
const FURTHER_CLIENTS: u64 = 4;

/// A server: its group and its place there.
pub(super) type Server = (GroupId, u64);

/// As whom a client logs in, if the cluster has users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum User {
    Admin,
    /// It may write the keys of the crowd.
    Writer,
    /// It may read them.
    Reader,
}

pub(super) struct Scene {
    pub(super) cluster: KvCluster,
    pub(super) crowd: Crowd,
    pub(super) doubts: Doubts,
    pub(super) rounds: Rounds,
    pub(super) jobs: Mutex<Jobs>,
    servers: Vec<Server>,
    favourite: Server,
    /// When it stops to begin rounds (µs).
    until: u64,
}

impl Scene {
    /// Adds the users, if the crowd has any.
    pub(super) async fn new(
        cluster: &KvCluster,
        crowd: &Crowd,
        doubts: Doubts,
        rounds: Rounds,
    ) -> Scene {
        if crowd.has(Habit::Users) {
            cluster.nodes.run(add_users(cluster.clone())).await;
        }
        if crowd.notifies {
            let line = ["CONFIG", "SET", "notify-keyspace-events", NOTIFIED];
            let (mut redis, set) = (
                cluster.redis(RedisPort::Proxy),
                command(&line.map(str::as_bytes)),
            );
            let set = cluster
                .nodes
                .run(async move { redis.ask(b"", &[set]).await });
            assert_eq!(set.await, Ok(Reply::ok()), "nothing is broken yet");
        }
        let of_group = |group| cluster.members(group).into_iter().map(move |n| (group, n));
        let servers: Vec<Server> = (1..=cluster.groups()).flat_map(of_group).collect();
        Scene {
            cluster: cluster.clone(),
            crowd: crowd.clone(),
            doubts,
            rounds,
            jobs: Mutex::default(),
            favourite: pick(&servers),
            servers,
            until: now_us() + 1000 * crowd.busy_ms,
        }
    }

    pub(super) fn has(&self, habit: Habit) -> bool {
        self.crowd.has(habit)
    }

    pub(super) fn favours(&self, habit: Habit) -> bool {
        self.has(habit) && self.crowd.favourites.contains(&habit)
    }

    pub(super) fn is_busy(&self) -> bool {
        now_us() < self.until && self.rounds.ops() < self.crowd.ops
    }

    pub(super) fn database_of(&self, team: u64) -> u8 {
        match self.has(Habit::Databases) {
            true => (team as u8 + 1) % DATABASES,
            false => 0,
        }
    }

    /// The database that is flushed next; within that, `None` is all of them.
    pub(super) fn flushes(&self) -> Option<Option<u8>> {
        let own = self.database_of(random_u64() % self.crowd.teams);
        let (all, one) = (self.has(Habit::FlushAll), self.has(Habit::FlushDatabase));
        match (all, one && self.has(Habit::Databases)) {
            (true, _) => Some(one_in(2).then_some(own)),
            (false, true) => Some(Some(own.max(1))),
            (false, false) => None,
        }
    }

    pub(super) fn any_server(&self) -> Server {
        match self.has(Habit::OneServer)
            && !one_in(if self.favours(Habit::OneServer) {
                30
            } else {
                8
            }) {
            true => self.favourite,
            false => pick(&self.servers),
        }
    }

    /// One whose group has been at the newest level from the beginning.
    pub(super) fn newest_server(&self) -> Server {
        let (group, place) = self.any_server();
        (1 + (group - 1) % self.doubts.joined, place)
    }

    pub(super) fn timeout(&self) -> Duration {
        self.doubts.timeout.unwrap_or(TIMEOUT)
    }

    /// A wait that begins now, for keys with a prefix or for any. Each client that uses those may
    /// be ahead of it with one transaction.
    pub(super) fn wait(&self, server: Option<Key>, prefix: Option<&str>) -> Wait {
        let teams = prefix.map_or(self.crowd.teams, |_| 1);
        let clients = teams * (self.crowd.clients + FURTHER_CLIENTS);
        Wait {
            ahead: Ahead::new(prefix, clients as usize),
            ..Wait::new(server)
        }
    }

    /// The groups that have had some keys since a time (µs). Without keys they are all.
    pub(super) fn groups_of(&self, keys: &[String], since: u64) -> Groups {
        let shard = |key: &String| kv_client::slot::shard(key.as_bytes(), self.doubts.shards);
        Groups::of_shards(&Vec::from_iter(keys.iter().map(shard)), since)
    }

    /// One that is in no trouble, if there is any.
    pub(super) fn well_server(&self) -> Server {
        let is_well = |server: &Server| !conditions::is_troubled(self.machine(*server));
        let drawn = std::iter::repeat_with(|| self.any_server()).take(50);
        drawn.into_iter().find(is_well).unwrap_or(self.favourite)
    }

    pub(super) fn machine(&self, server: Server) -> Key {
        let (group, place) = server;
        self.cluster.key(group, place)
    }

    /// A Rust client. It must be made on a machine.
    pub(super) fn native_client(&self) -> Client {
        let builder = Client::builder(self.cluster.ctrlers()).timeout(Duration::from_secs(5));
        let builder = match self.has(Habit::Users) {
            true => builder.login(format!("{:?}", User::Writer), PASSWORD),
            false => builder,
        };
        builder.build().expect("well-formed addresses")
    }
}

/// Clients that do not log in keep all rights.
async fn add_users(cluster: KvCluster) {
    let add = |all: &mut Users| {
        for (name, hash, grant) in [
            (users::DEFAULT.to_owned(), None, "admin".to_owned()),
            (format!("{:?}", User::Admin), Some(HASH), "admin".to_owned()),
            (
                format!("{:?}", User::Writer),
                Some(HASH),
                format!("write={PREFIX}"),
            ),
            (
                format!("{:?}", User::Reader),
                Some(HASH),
                format!("read={PREFIX}"),
            ),
        ] {
            let user = users::User::new(hash.map(String::from), [grant.parse().expect("a grant")]);
            all.by_name.insert(name, user);
        }
        Ok(())
    };
    let operator = ctrler_client::Client::new(cluster.ctrlers(), Arc::new(Hello::server));
    let added = operator.change_users(add, Duration::from_secs(60)).await;
    added.expect("nothing is broken yet");
    // The time in which a change reaches every server.
    sleep(Duration::from_secs(1)).await;
}

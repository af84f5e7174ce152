//! The part of a plan that says what the crowd does: many clients that use every feature at once.

use crate::keyspace::Kind;
use serde::{Deserialize, Serialize};

/// Teams of clients. Each team works on a few keys of its own for one *round*, and then takes new
/// ones, so that every history stays short.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Crowd {
    /// Number of teams; 0: there is no crowd.
    pub teams: u64,
    /// Clients of each.
    pub clients: u64,
    /// Clients with keys of their own, which send every command. They need no team.
    pub soloists: u64,
    /// Keyspace notifications are on, and the soloists listen to them.
    pub notifies: bool,
    /// Beside the soloists, further clients create indexes and search them.
    pub searches: bool,
    /// Beside its workers, so many further ones block on one server, and a burst of pushes follows.
    pub flood: u64,
    /// Keys of a round.
    pub keys: u64,
    /// The kinds from which those are drawn.
    pub kinds: Vec<Kind>,
    /// What the clients do besides reading and adding.
    pub habits: Vec<Habit>,
    /// Those of them that they indulge in most of the time.
    pub favourites: Vec<Habit>,
    /// If there are any, each round takes one of these for its keys and requests.
    pub styles: Vec<Style>,
    /// Bytes of a token, at least 8.
    pub width: usize,
    /// Most requests of a pipeline.
    pub pipeline: u64,
    /// Longest pause of a client between two pipelines (ms).
    pub pause_ms: u64,
    /// Most operations of a round.
    pub round_ops: u64,
    /// It begins no round after so many operations.
    pub ops: u64,
    /// Nor after this time (ms). The load phase ends when its last one has.
    pub busy_ms: u64,
}

/// What the clients do in one round: see the same fields of [`Crowd`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "they are explained there")]
pub struct Style {
    pub kinds: Vec<Kind>,
    pub habits: Vec<Habit>,
    pub favourites: Vec<Habit>,
}

/// Something that a crowd does, or does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Habit {
    /// Keys are replaced and deleted.
    Deletes,
    /// Keys get times to live.
    Lifetimes,
    /// Keys expire at times of day.
    Dates,
    /// Lists and sorted sets are queues.
    Pops,
    /// Workers block on queues and streams.
    Blocking,
    /// Keys are renamed and copied.
    Renames,
    /// `MULTI`, `MGET` and `MSET`.
    Transactions,
    /// Transactions with `WATCH`.
    Guards,
    /// Scripts, which declare only some of their keys.
    Scripts,
    /// One more client loads, replaces and flushes code, and calls it through other servers.
    Library,
    /// Each round has a channel and its subscriber.
    Messages,
    /// Each round in database 0 has a watcher.
    Watchers,
    /// `KEYS`.
    Listing,
    /// Long pipelines of writes alone, and transactions that make a key large.
    Bursts,
    /// Teams use different databases.
    Databases,
    /// One more client flushes those, but not database 0.
    FlushDatabase,
    /// It flushes everything. No other clients may have keys then.
    FlushAll,
    /// All clients prefer the same server.
    OneServer,
    /// Some clients use the cluster port.
    ClusterPort,
    /// Further ones use the Rust client.
    Native,
    /// Clients go away in the middle.
    HangUps,
    /// They log in, and one may only read.
    Users,
    /// Pipelines of plain reads, of plain writes, or of both in turn.
    Pipelines,
    /// Further clients share streams as consumer groups.
    Consumers,
    /// Further ones subscribe and unsubscribe, and count who gets a message.
    Listeners,
    /// One more client lists, counts and flushes a database of its own.
    Census,
    /// Lists and streams lose their oldest elements.
    Trims,
    /// One more client caches keys, and must hear of their changes.
    Caches,
    /// One more gives the fields of hashes deadlines.
    Fields,
    /// One more overfills a database that evicts.
    Evictions,
    /// One more asks about connections, changes users and settings, and meets limits.
    Dialogues,
    /// Further ones pop jobs and give up after some seconds, and one watches TTLs run out.
    Workers,
}

impl Crowd {
    /// That of all its rounds, unless it has several.
    pub fn style(&self) -> Style {
        Style {
            kinds: self.kinds.clone(),
            habits: self.habits.clone(),
            favourites: self.favourites.clone(),
        }
    }

    /// Whether it has this habit.
    pub fn has(&self, habit: Habit) -> bool {
        self.habits.contains(&habit)
    }
}

//! The settings of a replica.

use crate::log::LogOptions;
use crate::store::StoreOptions;
use raft_protocol::{NodeId, Settings, Time};
use std::collections::BTreeMap;
use std::time::Duration;
use world::net::Limits;

/// For how long a leader relies on a lease, from when it asked for it. Every heartbeat renews it.
pub const LEASE: Duration = Duration::from_millis(200);
/// For how long a member withholds its vote after it has granted a lease, and after a restart. A
/// later release may not shorten it, nor lengthen [`LEASE`], while members of this one may run.
pub const LEASE_GRANT: Duration = Duration::from_millis(250);
/// Leases assume that, while a member's monotonic clock advances by [`LEASE_GRANT`], its leader's
/// advances by [`LEASE`] at least. That holds if no clock is faster or slower than true time by
/// more than so many parts per million.
pub const MAX_CLOCK_DRIFT_PPM: i64 = 100_000;
const _: () = assert!(
    LEASE.as_micros() as i64 * (1_000_000 + MAX_CLOCK_DRIFT_PPM)
        <= LEASE_GRANT.as_micros() as i64 * (1_000_000 - MAX_CLOCK_DRIFT_PPM)
);

/// The settings of a replica. [`Options::new`] has the defaults, and [`Options::fit`] changes them
/// for the memory of a machine.
#[derive(Clone)]
pub struct Options {
    /// The replica group; 0 is the group of controllers.
    pub group: u64,
    /// This member's number in the group, from 1.
    pub node: NodeId,
    /// The address "host:port" of each initial member, this one included.
    pub peers: BTreeMap<NodeId, String>,
    /// Servers of one zone may fail together. Empty: none is named.
    pub zone: String,
    /// So may those of one machine. `None`: the host in its address.
    pub machine: Option<String>,
    /// Length of a tick, the unit of the two settings below.
    pub tick: Duration,
    /// See [`Settings::election_ticks`].
    pub election_ticks: u32,
    /// See [`Settings::heartbeat_ticks`].
    pub heartbeat_ticks: u32,
    /// Settings of the log on disk.
    pub log: LogOptions,
    /// Settings of the state on disk.
    pub store: StoreOptions,
    /// Limits of network connections.
    pub limits: Limits,
    /// Highest feature level that the state machine supports.
    pub level: u32,
    /// Bytes of entries that stay in the log on disk after the state covers them, so that followers
    /// that lag a little need no snapshot.
    pub keep_log_bytes: usize,
    /// Limit for the log on disk, in bytes, while a follower receives a snapshot or catches up
    /// after one. The log also takes at most half of the space that would be free without it. When
    /// it reaches half of its limit, clients are slowed down so that the follower can catch up.
    pub max_kept_log_bytes: u64,
    /// For this long the log is kept for a follower that stopped acknowledging entries, so that a
    /// short restart needs no snapshot. The log grows to at most a third of its limit for that.
    pub patience: Duration,
    /// Bytes of applied entries that stay in memory to be sent to followers; up to a quarter more
    /// for a short time. Entries for followers that lag further are read from disk.
    pub cache_log_bytes: usize,
    /// The state is flushed after this many bytes of applied entries, even if the rows in memory
    /// are few (one key that is overwritten again and again).
    pub flush_log_bytes: usize,
    /// Limit for the bytes of entries that are applied and not flushed, which a restart has to
    /// apply again. Beyond it, nothing is applied until a flush is complete.
    pub max_unflushed_bytes: usize,
    /// Limit for the bytes of committed entries in memory that are not applied. Beyond it, appends
    /// from the leader are dropped unread.
    pub max_unapplied_bytes: usize,
    /// See [`Settings::max_append_bytes`].
    pub max_append_bytes: usize,
    /// See [`Settings::max_inflight_bytes`].
    pub max_inflight_bytes: usize,
    /// Limit for the messages that wait for the Raft task, in bytes of memory. Beyond it, they are
    /// dropped. It is several times what a leader has in flight to a follower.
    pub max_mail_bytes: usize,
    /// Limit for the bytes of commands that wait to be applied, where each counts 4 KiB more than
    /// its length. Further commands wait, in the order in which they arrived. The server's own
    /// commands have a limit of their own, an eighth of this one.
    pub max_uncommitted_bytes: usize,
    /// Limit for the bytes of replies to reads that are not written to a socket yet, of all
    /// connections together. Beyond it, by at most one reply, reads are
    /// [`Busy`](super::ReadError::Busy). (Replies to commands are short, and the limits of their
    /// connections bound them.)
    pub max_reply_bytes: usize,
    /// Whether single operations are timed and counted. It is off only to find out what that costs.
    pub measure: bool,
    /// Requests that take this long are logged with their stages.
    pub slow_request: Option<Duration>,
}

impl Options {
    /// The defaults for member `node` of `group`.
    pub fn new(group: u64, node: NodeId, peers: BTreeMap<NodeId, String>) -> Options {
        Options {
            group,
            node,
            peers,
            zone: String::new(),
            machine: None,
            tick: Duration::from_millis(25),
            election_ticks: 20,
            heartbeat_ticks: 3,
            log: LogOptions::default(),
            store: StoreOptions::in_turn(node),
            limits: Limits::default(),
            level: 1,
            keep_log_bytes: 16 << 20,
            max_kept_log_bytes: 16 << 30,
            patience: Duration::from_secs(60),
            cache_log_bytes: 8 << 20,
            flush_log_bytes: 48 << 20,
            max_unflushed_bytes: 96 << 20,
            max_unapplied_bytes: 64 << 20,
            max_append_bytes: 1 << 20,
            max_inflight_bytes: 8 << 20,
            max_mail_bytes: 64 << 20,
            max_uncommitted_bytes: 32 << 20,
            max_reply_bytes: Limits::default().reply_budget(),
            measure: true,
            slow_request: None,
        }
    }

    /// Length of the longest command, in bytes: it has to fit into a network frame, with 64 KiB
    /// left for what surrounds it.
    pub fn max_command(&self) -> usize {
        self.limits.max_frame.saturating_sub(64 << 10)
    }

    /// The level that the program of every other member must support: that of the previous release.
    pub fn least_peer_level(&self) -> u32 {
        self.level.saturating_sub(1)
    }

    pub(super) fn settings(&self) -> Settings {
        Settings {
            election_ticks: self.election_ticks,
            heartbeat_ticks: self.heartbeat_ticks,
            lease_time: LEASE.as_micros() as Time,
            grant_time: LEASE_GRANT.as_micros() as Time,
            max_append_bytes: self.max_append_bytes,
            max_inflight: 32,
            max_inflight_bytes: self.max_inflight_bytes,
            // Commands are limited before they reach the core; this is a second line of defence.
            max_uncommitted_bytes: self.max_uncommitted_bytes.saturating_mul(2),
            cache_bytes: self.cache_log_bytes,
            explain: false,
        }
    }
}

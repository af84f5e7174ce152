//! The bound of an exploration.

/// What is explored. Each count is for a whole path, all nodes together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bound {
    /// Voting members, at most five.
    pub nodes: u8,
    /// The highest term in which a node becomes a candidate.
    pub terms: u8,
    /// Commands proposed. The first entry of each leader is not counted.
    pub entries: u8,
    /// Reads.
    pub reads: u8,
    /// Heartbeat rounds that are sent only because they are due.
    pub beats: u8,
    /// Transfers of leadership that begin. A heartbeat that is due ends one.
    pub transfers: u8,
    /// Changes of the members. If there are any, the group has a learner, one more than `nodes`.
    pub changes: u8,
    /// The change must be able to finish from one of this number of states. 0: from none.
    pub finish: u16,
    /// Crashes.
    pub crashes: u8,
    /// How often the time of a lease passes: on all clocks together, unless `free_clocks` is set.
    pub waits: u8,
    /// Steps whose write is not yet on disk when the next event happens to the same node. With 0, a
    /// crash loses nothing but memory.
    pub lags: u8,
    /// The number of newest messages on each link that may still arrive: in any order, any number
    /// of times, or never.
    pub in_flight: u8,
    /// Explore pre-votes, too.
    pub pre_votes: bool,
    /// An append carries all missing entries, instead of one.
    pub whole_appends: bool,
    /// Node 1 leads at the start. It always does if members change.
    pub led: bool,
    /// Leaders ask for leases, and answer reads by them.
    pub leases: bool,
    /// Reads wait for a quorum even if their leader has a lease.
    pub quorum_reads: bool,
    /// Each clock advances alone. Leases assume that this does not happen.
    pub free_clocks: bool,
}

impl Bound {
    /// The voters, and the learner if there is one.
    pub fn members(&self) -> u8 {
        self.nodes + u8::from(self.changes > 0)
    }

    /// Whether node 1 leads at the start.
    pub fn starts_led(&self) -> bool {
        self.led || self.changes > 0
    }
}

impl Default for Bound {
    /// Three nodes, one term, one message per link, and no other events.
    fn default() -> Bound {
        Bound {
            nodes: 3,
            terms: 1,
            entries: 0,
            reads: 0,
            beats: 0,
            transfers: 0,
            changes: 0,
            finish: 0,
            crashes: 0,
            waits: 0,
            lags: 0,
            in_flight: 1,
            pre_votes: false,
            whole_appends: false,
            led: false,
            leases: false,
            quorum_reads: false,
            free_clocks: false,
        }
    }
}

//! The limits whose hits are counted here. Those of connections are [`world::net::Limited`].

macro_rules! limits {
    ($($(#[$doc:meta])* $limit:ident = $name:literal,)*) => {
        /// A limit for which something waits, or by which it is refused or dropped.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Limit {
            $($(#[$doc])* $limit,)*
        }

        impl Limit {
            /// All of them.
            pub const ALL: [Limit; [$($name),*].len()] = [$(Limit::$limit),*];

            /// Its name in metrics.
            pub fn name(self) -> &'static str {
                match self {
                    $(Limit::$limit => $name,)*
                }
            }
        }
    };
}

limits! {
    /// A command waited, because too many are not applied yet.
    PendingWrites = "pending_writes",
    /// Commands waited for those before them to be applied.
    ApplyWindow = "apply_window",
    /// Commands waited for a member that catches up.
    Throttle = "throttle",
    /// Nothing was applied until a flush was complete.
    Unflushed = "unflushed",
    /// A command was refused, because a disk is nearly full.
    DiskFull = "disk_full",
    /// A request was refused for its length, or for the number of its operations.
    RequestSize = "request_size",
    /// A session was refused, because its shard has too many that are active.
    Sessions = "sessions",
    /// A read was refused, because too many replies are not sent yet.
    UnsentReplies = "unsent_replies",
    /// Reads were refused, because too many wait for entries to be applied.
    WaitingReads = "waiting_reads",
    /// Entries of the leader were dropped, because too many are not applied yet.
    UnappliedLog = "unapplied_log",
    /// Messages of another member were dropped, because too many wait for the Raft task.
    RaftInbox = "raft_inbox",
    /// Messages for a connected member were dropped, because too many are not sent yet.
    RaftOutbox = "raft_outbox",
    /// A transaction was refused for its length, or for the number of watched keys.
    Transaction = "transaction",
    /// A connection that watches the commands of others was refused, or did not keep up.
    Monitor = "monitor",
    /// A script was ended for its work or its memory.
    Script = "script",
}

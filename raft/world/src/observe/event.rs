//! What servers report to a simulation's harness.
//!
//! Checks match on [`Event`]. Records and timelines show an event by its [`Event::kind`] and its
//! [`Event::fields`], so those names and their order are a format. A node of 0 means none.

/// Named numbers.
type Fields = Vec<(&'static str, u64)>;

/// A part of an event, as a record shows it.
trait Field {
    fn put(&self, name: &'static str, fields: &mut Fields);
}

impl Field for u64 {
    fn put(&self, name: &'static str, fields: &mut Fields) {
        fields.push((name, *self));
    }
}

impl Field for bool {
    fn put(&self, name: &'static str, fields: &mut Fields) {
        fields.push((name, u64::from(*self)));
    }
}

/// Declares the contents of a long event. A record shows its fields in this order.
macro_rules! contents {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$about])* pub $field: $type,)*
        }

        impl Field for $name {
            fn put(&self, _: &'static str, fields: &mut Fields) {
                $(self.$field.put(stringify!($field), fields);)*
            }
        }
    };
}

/// Declares [`Event`]: each variant with its kind.
macro_rules! events {
    ($(
        $(#[$doc:meta])*
        $kind:literal => $name:ident
        $(($whole:ident: $contents:ty))?
        $({ $($field:ident: $type:ty),* })?,
    )*) => {
        /// One event of the trace.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "a variant's comment explains its fields")]
        pub enum Event {
            $($(#[$doc])* $name $(($contents))? $({ $($field: $type),* })?,)*
        }

        impl Event {
            /// Its name in records and timelines.
            pub fn kind(&self) -> &'static str {
                match self {
                    $(Event::$name { .. } => $kind,)*
                }
            }

            /// Its contents as named numbers, in an order that is fixed per kind.
            pub fn fields(&self) -> Vec<(&'static str, u64)> {
                let mut fields = Fields::new();
                match self {
                    $(Event::$name $(($whole))? $({ $($field),* })? => {
                        $($whole.put(stringify!($whole), &mut fields);)?
                        $($($field.put(stringify!($field), &mut fields);)*)?
                    })*
                }
                fields
            }
        }
    };
}

events! {
    // The life of a server.

    /// A replica starts. `Append` and `Membership` with the number 0 follow, for the log it found.
    "start" => Start(start: Start),
    /// It has reported all that it found.
    "started" => Started,
    /// The harness holds the server down.
    "down" => Down,
    /// A tick of its clock, with the `election` timeout and the `heartbeat` interval in ticks.
    "tick" => Tick { election: u64, heartbeat: u64 },
    /// Sizes of what must not grow without bound.
    "sizes" => Sizes { sizes: Vec<Size> },

    // The log.

    /// Write `number` goes to the log task: a hard state, and so many `entries` from `first` on.
    "write" => Write { number: u64, term: u64, vote: u64, first: u64, entries: u64 },
    /// That write begins a new log, behind a snapshot.
    "reset" => Reset { index: u64, term: u64 },
    /// Write `number` has these entries of one term. `sum` is a checksum of the last.
    "append" => Append { number: u64, term: u64, first: u64, last: u64, sum: u64 },
    /// Write `number` has an entry that changes the members.
    "membership" => Membership { number: u64, index: u64, term: u64, members: Members },
    /// What the files of the log say once this `write` is in them.
    "logged" => Logged { write: u64, term: u64, vote: u64, last: u64, last_term: u64 },
    /// The Raft task learns that the writes through this one are synced.
    "sync" => Synced { write: u64 },
    /// The core forgets the log through `index`.
    "compact" => Compact { index: u64 },
    /// The files of the log begin after `index`.
    "purge" => Purge { index: u64 },

    // Messages that are about to be sent. `index` is 0, except in `Ack`.

    /// It asks for a pre-vote.
    "pre-vote" => PreVote { to: u64 },
    /// It asks for a vote.
    "stand" => Stand { to: u64, term: u64, index: u64 },
    /// It grants its vote.
    "vote" => Vote { to: u64, term: u64, index: u64 },
    /// It refuses its vote.
    "deny" => Deny { to: u64, term: u64, index: u64 },
    /// It acknowledges the log through `index`.
    "ack" => Ack { to: u64, term: u64, index: u64 },
    /// Another message that reveals its term.
    "say" => Say { to: u64, term: u64, index: u64 },
    /// It refuses the entries behind `previous`, and gives the leader an index as a `hint`.
    "refuse" => Refuse { previous: u64, hint: u64 },
    /// It tells a follower to take over.
    "timeout-now" => TimeoutNow { to: u64, term: u64, index: u64 },
    /// It sends entries through `index` to a node without a vote.
    "to-non-voter" => ToNonVoter { to: u64, index: u64 },
    /// A batch of so many `messages` is `queued` for a peer, or dropped.
    "send" => Send { to: u64, messages: u64, queued: bool },

    // Consensus.

    /// A heartbeat arrives.
    "heartbeat" => Heartbeat { term: u64 },
    /// The connection of its leader has ended.
    "closed" => Closed { leader: u64 },
    /// A follower answers an append or a heartbeat.
    "reply" => Reply { from: u64 },
    /// It may withhold its vote for at most so many `ticks`, for a lease.
    "withhold" => Withhold { ticks: u64 },
    /// It has decided about a request for a vote or a pre-vote.
    "vote-request" => VoteRequest(request: VoteRequest),
    /// Its role, term or leader has changed. `role` is the number of a `raft::protocol::Role`.
    "role" => Role { role: u64, term: u64, leader: u64, commit: u64 },
    /// As leader, it hands over `to` this node from now on.
    "transfer" => Transfer { to: u64 },
    /// It had lost entries through `index` in `term`, and may vote again.
    "abstained" => Abstained { term: u64, index: u64 },
    /// As leader, it believes that a follower has the log through `index`.
    "match" => Match { follower: u64, index: u64 },
    /// As leader, it has raised the commit index.
    "counted" => Counted { commit: u64 },
    /// Entries through `index`, which is of `term`, go to the apply task.
    "commit" => Commit { index: u64, term: u64, commit: u64 },
    /// These members are in force by its log.
    "members" => Members { members: Members },
    /// As leader, it tells a server its number.
    "admit" => Admit { node: u64 },

    // The state.

    /// An entry is about to be applied. Those before it may have `limit` unflushed bytes.
    "applies" => Applies { index: u64, bytes: u64, limit: u64 },
    /// The state at `index`, with its log `time` and the digests of its rows and its `membership`.
    "apply" => Apply {
        index: u64, term: u64, digest: u64, durable: u64, time: u64, membership: u64
    },
    /// The state on disk covers the log through `index`.
    "durable" => Durable { index: u64 },
    /// A received snapshot has become the state.
    "install" => Install { index: u64 },
    /// It removes its state, to make space for a snapshot at `index`.
    "remove" => Remove { index: u64 },

    // Linearizable reads.

    /// It asks the core for the index of a batch of reads.
    "ask" => Ask { read: u64 },
    /// That batch gets its index.
    "read-index" => ReadIndex { read: u64, index: u64 },
    /// The reads with this `index` are answered, in the state at `applied`.
    "answer" => Answer { index: u64, applied: u64 },

    // Shards and sessions. `index` is that of the entry that is being applied.

    /// The group enters a configuration.
    "enter" => Enter { config: u64, index: u64 },
    /// The group skips to a configuration.
    "skip" => Skip { config: u64, index: u64, from: u64 },
    /// The state of a shard has changed.
    "ownership" => Ownership(shard: Ownership),
    /// A request is refused, because its shard is not served here.
    "wrong-group" => WrongGroup { shard: u64 },
    /// A shard is read.
    "read" => Read { shard: u64, config: u64, incarnation: u64 },
    /// A read at this log `time` finds a key that expires `at` that one.
    "deadline" => Deadline { at: u64, time: u64 },
    /// A write without a session takes effect.
    "execute" => Execute { shard: u64, incarnation: u64, index: u64 },
    /// Write number `seq` of a session takes effect.
    "serve" => Serve {
        shard: u64, config: u64, incarnation: u64, index: u64, session: u64, seq: u64
    },
    /// A session is opened.
    "open" => Open { shard: u64, session: u64, index: u64 },
    /// A session is dropped, or a client is told so.
    "expired" => Expired { shard: u64, session: u64, index: u64 },

    // Upgrades.

    /// The server that has just started reads feature levels up to this one.
    "build" => Build { reads: u64 },
    /// The state has come to this feature level. With `first`, the cluster begins there.
    "level" => Level { level: u64, first: bool },
    /// An operator begins to finish an upgrade. The harness reports it.
    "finish" => Finish,

    // The controllers.

    /// A request to change the configuration is applied. It may be a repetition.
    "change-request" => ChangeRequest { session: u64, seq: u64, index: u64 },
    /// That request is carried out.
    "change" => Change,
}

contents! {
    /// What a start has found on disk.
    Start {
        /// The number in its flags, which tells on which machine it runs.
        id: u64,
        /// Counts the starts of its disk.
        boot: u64,
        /// Synced entries of the log were lost.
        damaged: bool,
        /// The state was lost.
        lost: bool,
        /// It does not vote until its log is whole again.
        abstains: bool,
        /// Its term.
        term: u64,
        /// Its vote in that term.
        vote: u64,
        /// The log begins after this index.
        base: u64,
        /// The term of that entry.
        base_term: u64,
        /// The last index of the log.
        last: u64,
    }
}

contents! {
    /// A request for a vote or a pre-vote, and what the core has decided.
    VoteRequest {
        /// The candidate.
        from: u64,
        /// The term for which it stands.
        term: u64,
        /// The term of its last entry.
        last_term: u64,
        /// The index of that entry.
        last: u64,
        /// It asks for a pre-vote.
        pre_vote: bool,
        /// A leader has told it to take over.
        transfer: bool,
        /// The member that is asked may not vote.
        abstains: bool,
        /// The request is granted.
        granted: bool,
        /// The reply leaves in the same step, and waits for no sync.
        replied: bool,
    }
}

contents! {
    /// The state of a shard in a group.
    Ownership {
        /// The shard.
        shard: u64,
        /// The number of its `kv_client::api::ShardState`.
        state: u64,
        /// Whether the group serves it.
        accepts: bool,
        /// Which copy of the shard the group has.
        incarnation: u64,
        /// The group's configuration.
        config: u64,
        /// The log index from which this holds.
        index: u64,
        /// Bytes of its keys and values.
        bytes: u64,
    }
}

/// The members of a group, by number. A record has a field for each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// Those that vote.
    pub voters: Vec<u64>,
    /// The voters of the old membership, while this one is joint.
    pub outgoing: Vec<u64>,
    /// Those that only receive the log.
    pub learners: Vec<u64>,
}

impl Field for Members {
    fn put(&self, _: &'static str, fields: &mut Fields) {
        fields.extend(self.voters.iter().map(|node| ("voter", *node)));
        fields.extend(self.outgoing.iter().map(|node| ("outgoing", *node)));
        fields.extend(self.learners.iter().map(|node| ("learner", *node)));
    }
}

/// The size of something that must not grow without bound. A record has two fields for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// What it is.
    pub name: &'static str,
    /// Its size now.
    pub size: u64,
    /// The most that is allowed.
    pub limit: u64,
}

impl Field for Vec<Size> {
    fn put(&self, _: &'static str, fields: &mut Fields) {
        for Size { name, size, limit } in self {
            fields.extend([(*name, *size), ("limit", *limit)]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_shows_an_event_as_its_kind_and_named_numbers() {
        let shown = |event: Event| {
            let fields = event.fields().into_iter();
            let fields: String = fields.map(|(name, n)| format!(" {name}={n}")).collect();
            format!("{}{fields}", event.kind())
        };
        assert_eq!(shown(Event::Started), "started");
        assert_eq!(shown(Event::Synced { write: 7 }), "sync write=7");
        let ownership = Ownership {
            shard: 3,
            accepts: true,
            ..Ownership::default()
        };
        assert_eq!(
            shown(Event::Ownership(ownership)),
            "ownership shard=3 state=0 accepts=1 incarnation=0 config=0 index=0 bytes=0"
        );
        let members = Members {
            voters: vec![1, 2],
            outgoing: vec![3],
            learners: vec![4],
        };
        assert_eq!(
            shown(Event::Members { members }),
            "members voter=1 voter=2 outgoing=3 learner=4"
        );
        let sizes = vec![Size {
            name: "log",
            size: 5,
            limit: 9,
        }];
        assert_eq!(shown(Event::Sizes { sizes }), "sizes log=5 limit=9");
    }
}

//! Reports to the checkers of the simulation what a replica does. Does nothing in production.

mod steps;

pub(crate) use steps::StepTrace;

use crate::log::Log;
use crate::replica::Options;
use raft_protocol::{
    AppendVerdict, Body, Core, Entry, HeartbeatVerdict, Index, Membership, Message, NodeId,
    RoleChange, Status, Term, Write,
};
use world::observe::{LISTENING, Members, Size, Start};
use world::{Event, Site, observe};
use xxhash_rust::xxh3::xxh3_64;

/// A start, and what it has found on disk.
///
/// `id` is the one in the flags, which tells on which machine the member runs.
pub(crate) fn start(site: Site, core: &Core, id: u64, boot: u64, damaged: bool, lost: bool) {
    if !LISTENING {
        return;
    }
    let (status, base) = (core.status(), core.base());
    let event = Start {
        id,
        boot,
        damaged,
        lost,
        abstains: status.abstain.is_some(),
        term: status.term,
        vote: status.vote.unwrap_or(0),
        base: base.index,
        base_term: base.term,
        last: status.last_index,
    };
    observe(site, Event::Start(event));
    let entries = core.entries(base.index + 1, status.last_index, usize::MAX);
    runs(site, 0, entries);
    observe(site, Event::Started);
}

/// A numbered write, before it is sent to the log task.
fn write(site: Site, write: &Write) {
    let event = Event::Write {
        number: write.number,
        term: write.hard_state.term,
        vote: write.hard_state.vote.unwrap_or(0),
        first: write.entries.first().map_or(0, |e| e.index),
        entries: write.entries.len() as u64,
    };
    observe(site, event);
    if let Some(meta) = &write.reset {
        let event = Event::Reset {
            index: meta.index,
            term: meta.term,
        };
        observe(site, event);
    }
    runs(site, write.number, &write.entries);
}

/// What the files of the log say once write `number` is in them.
pub(crate) fn logged(site: Site, number: u64, log: &Log) {
    let (hard_state, (last, last_term)) = (log.hard_state(), log.last());
    let event = Event::Logged {
        write: number,
        term: hard_state.term,
        vote: hard_state.vote.unwrap_or(0),
        last,
        last_term,
    };
    observe(site, event);
}

/// Entries of a write: one event for each run of entries of the same term, and one for each change
/// of the members.
fn runs(site: Site, number: u64, entries: &[Entry]) {
    for run in entries.chunk_by(|a, b| a.term == b.term) {
        if let [first, ..] = run {
            let last = first.index + run.len() as u64 - 1;
            let event = Event::Append {
                number,
                term: first.term,
                first: first.index,
                last,
                sum: run.last().map_or(0, sum),
            };
            observe(site, event);
        }
    }
    for entry in entries {
        if let Body::Members(membership) = &entry.body {
            let event = Event::Membership {
                number,
                index: entry.index,
                term: entry.term,
                members: members(membership),
            };
            observe(site, event);
        }
    }
}

/// A checksum of the contents of an entry.
fn sum(entry: &Entry) -> u64 {
    match &entry.body {
        Body::Noop => 1,
        Body::Membership(_) | Body::Members(_) => 2,
        Body::Command(payload) => 3 + u64::from(crc32fast::hash(&payload.0)),
    }
}

/// An entry that is about to be applied, and the limit for those before it that are not flushed.
pub(crate) fn applies(site: Site, entry: &Entry, options: &Options) {
    if LISTENING {
        let event = Event::Applies {
            index: entry.index,
            bytes: entry.size() as u64,
            limit: options.max_unflushed_bytes as u64,
        };
        observe(site, event);
    }
}

/// Ticks between two reports of the same sizes.
const SIZES_TICKS: u32 = 40;

/// Reports sizes once in [`SIZES_TICKS`].
#[derive(Default)]
pub(crate) struct SizeTrace(u32);

impl SizeTrace {
    /// Call this at every tick. `sizes` has names, sizes and limits.
    pub(crate) fn tick(
        &mut self,
        site: Site,
        sizes: impl FnOnce() -> [(&'static str, usize, usize); 4],
    ) {
        if !LISTENING {
            return;
        }
        self.0 += 1;
        if self.0 >= SIZES_TICKS {
            self.0 = 0;
            size(site, &sizes());
        }
    }
}

/// Names, sizes and limits of what must not grow without bound.
pub(crate) fn size(site: Site, sizes: &[(&'static str, usize, usize)]) {
    if LISTENING {
        let size = |&(name, size, limit): &(&'static str, usize, usize)| Size {
            name,
            size: size as u64,
            limit: limit as u64,
        };
        let sizes = sizes.iter().map(size).collect();
        observe(site, Event::Sizes { sizes });
    }
}

/// A change of role, term or leader.
pub(crate) fn role(site: Site, core: &Core, change: &RoleChange) {
    if LISTENING {
        let event = Event::Role {
            role: change.role as u64,
            term: change.term,
            leader: change.leader.unwrap_or(0),
            commit: core.facts().commit,
        };
        observe(site, event);
    }
}

/// Differs for different memberships. 0 for the initial one, which a member may learn of only after
/// it has applied entries.
pub(crate) fn digest(membership: &Membership) -> u64 {
    if membership.is_unchanged() {
        return 0;
    }
    xxh3_64(&postcard::to_vec(membership).expect("plain data"))
}

/// The numbers of the members.
fn members(membership: &Membership) -> Members {
    Members {
        voters: membership.voters.keys().copied().collect(),
        outgoing: membership.outgoing.keys().copied().collect(),
        learners: membership.learners.keys().copied().collect(),
    }
}

/// The match index of each follower, if this node leads.
fn matches(site: Site, status: &Status) {
    for (follower, matched) in &status.matched {
        let event = Event::Match {
            follower: *follower,
            index: *matched,
        };
        observe(site, event);
    }
}

/// Entries through `index` are sent to the apply task. A leader also reports the match index of
/// each follower.
pub(crate) fn commit(site: Site, core: &Core, index: Index, term: Term) {
    if LISTENING {
        let status = core.status();
        matches(site, &status);
        let commit = status.commit;
        let event = Event::Commit {
            index,
            term,
            commit,
        };
        observe(site, event);
    }
}

/// A message that is about to be sent, if it promises something about a disk.
pub(crate) fn promise(site: Site, to: NodeId, message: &Message) {
    if !LISTENING {
        return;
    }
    let (report, index) = (|event| observe(site, event), 0);
    mark_rare(message);
    match *message {
        Message::Vote { term, .. } => report(Event::Stand { to, term, index }),
        Message::VoteReply {
            term,
            granted: true,
        } => report(Event::Vote { to, term, index }),
        Message::AppendReply {
            term,
            verdict: AppendVerdict::Matched { index },
        } => report(Event::Ack { to, term, index }),
        Message::HeartbeatReply {
            term,
            verdict: HeartbeatVerdict::Matched { synced, .. },
            ..
        } => report(Event::Ack {
            to,
            term,
            index: synced,
        }),
        Message::AppendReply {
            term,
            verdict:
                AppendVerdict::Conflict {
                    prev_index,
                    hint_index,
                    ..
                },
        } => {
            report(Event::Say { to, term, index });
            let event = Event::Refuse {
                previous: prev_index,
                hint: hint_index,
            };
            observe(site, event);
        }
        // These reveal a term, which must be on disk as well.
        Message::VoteReply { term, .. } => report(Event::Deny { to, term, index }),
        Message::AppendReply { term, .. }
        | Message::HeartbeatReply { term, .. }
        | Message::PreVoteReply {
            term,
            granted: false,
        }
        | Message::ReadIndex { term, .. }
        | Message::ReadIndexReply { term, .. }
        | Message::LeaseGrant { term, .. }
        | Message::TimeoutRefused { term } => report(Event::Say { to, term, index }),
        Message::TimeoutNow { term } => report(Event::TimeoutNow { to, term, index }),
        Message::PreVote { .. }
        | Message::PreVoteReply { .. }
        | Message::Append { .. }
        | Message::Heartbeat { .. }
        | Message::LeaseRequest { .. } => {}
    }
}

/// Marks messages that are rarely sent, for the coverage of the simulation.
fn mark_rare(message: &Message) {
    match message {
        Message::AppendReply { verdict, .. } => match verdict {
            AppendVerdict::Conflict { .. } => world::mark!("append: refused, the logs differ"),
            AppendVerdict::NeedSnapshot => world::mark!("append: need-snapshot is answered"),
            AppendVerdict::Stale => {
                world::mark!("append: a stale leader is told of the higher term")
            }
            AppendVerdict::Matched { .. } => {}
        },
        Message::HeartbeatReply { verdict, .. } => match verdict {
            HeartbeatVerdict::Lost { .. } => {
                world::mark!("heartbeat: acknowledged entries are lost")
            }
            HeartbeatVerdict::NeedSnapshot => world::mark!("heartbeat: need-snapshot is answered"),
            HeartbeatVerdict::Matched { .. } => {}
        },
        Message::VoteReply { granted: false, .. } => world::mark!("vote: refused"),
        Message::PreVoteReply { granted: false, .. } => world::mark!("pre-vote: refused"),
        Message::TimeoutNow { .. } => world::mark!("transfer: the target may take over"),
        Message::TimeoutRefused { .. } => world::mark!("transfer: refused"),
        Message::LeaseGrant { .. } => world::mark!("lease: granted"),
        Message::ReadIndexReply { index: None, .. } => world::mark!("read: a follower is refused"),
        _ => {}
    }
}

//! Invented events, and how a story of them is told to the checks.

use kv_client::api::ShardState;
use sim_tests::sim::{invariants, ledger, ownership, trace};
use std::panic::{AssertUnwindSafe, catch_unwind};
use world::Site;
use world::observe;
pub use world::observe::Event;
use world::observe::{Members, Ownership, Start};

pub const FOLLOWER: u64 = 0;
pub const PRE_CANDIDATE: u64 = 1;
pub const LEADER: u64 = 3;

/// A step of a story.
#[derive(Clone)]
pub enum Reported {
    /// An invented event.
    Event(Site, Event),
    /// The harness damages the disk of this member.
    Damage(Site),
}

/// An event of group 1.
pub fn event(node: u64, event: Event) -> Reported {
    Reported::Event(Site { group: 1, node }, event)
}

/// An event of node 1 of a group.
fn in_group(group: u64, event: Event) -> Reported {
    Reported::Event(Site { group, node: 1 }, event)
}

/// Voters, outgoing voters, learners.
pub fn members([voters, outgoing, learners]: [&[u64]; 3]) -> Members {
    Members {
        voters: voters.into(),
        outgoing: outgoing.into(),
        learners: learners.into(),
    }
}

/// A node whose log names three voters.
pub fn voters(node: u64) -> Reported {
    let members = members([&[1, 2, 3], &[], &[]]);
    event(node, Event::Members { members })
}

/// A start whose recovery finds an empty log with this hard state.
pub fn start(node: u64, boot: u64, term: u64, vote: u64, damaged: bool) -> [Reported; 3] {
    [
        voters(node),
        event(
            node,
            Event::Start(Start {
                id: 0,
                boot,
                damaged,
                lost: false,
                abstains: damaged,
                term,
                vote,
                base: 0,
                base_term: 0,
                last: 0,
            }),
        ),
        event(node, Event::Started),
    ]
}

pub fn write(node: u64, number: u64, term: u64, vote: u64) -> Reported {
    event(
        node,
        Event::Write {
            number,
            term,
            vote,
            first: 0,
            entries: 0,
        },
    )
}

pub fn append(node: u64, term: u64, first: u64, last: u64, sum: u64) -> Reported {
    event(
        node,
        Event::Append {
            number: 0,
            term,
            first,
            last,
            sum,
        },
    )
}

pub fn sync(node: u64, write: u64) -> Reported {
    event(node, Event::Synced { write })
}

pub fn role(node: u64, role: u64, term: u64, commit: u64) -> Reported {
    event(
        node,
        Event::Role {
            role,
            term,
            leader: if role == LEADER { node } else { 0 },
            commit,
        },
    )
}

/// A node is elected: it and the next one vote for it, with their votes on disk.
pub fn elected(node: u64, term: u64, commit: u64) -> Vec<Reported> {
    let mut story = Vec::new();
    for voter in [node, node % 3 + 1] {
        let number = 50 + term;
        let vote = event(
            voter,
            Event::Vote {
                to: node,
                term,
                index: 0,
            },
        );
        story.extend([write(voter, number, term, node), sync(voter, number), vote]);
    }
    story.push(role(node, LEADER, term, commit));
    story
}

pub fn commit(node: u64, index: u64, term: u64, commit: u64) -> Reported {
    event(
        node,
        Event::Commit {
            index,
            term,
            commit,
        },
    )
}

/// `state`: digest, log time, membership.
pub fn apply(node: u64, index: u64, state: [u64; 3]) -> Reported {
    event(
        node,
        Event::Apply {
            index,
            term: 0,
            digest: state[0],
            durable: 0,
            time: state[1],
            membership: state[2],
        },
    )
}

pub fn ack(node: u64, to: u64, term: u64, index: u64) -> Reported {
    event(node, Event::Ack { to, term, index })
}

/// Three members start with empty logs. Then these get entry 1 of term 1, synced.
pub fn group(with_entry: &[u64]) -> Vec<Reported> {
    let mut story: Vec<Reported> = (1..=3).flat_map(|n| start(n, 1, 0, 0, false)).collect();
    for node in with_entry {
        story.extend([
            write(*node, 1, 1, 1),
            append(*node, 1, 1, 1, 7),
            sync(*node, 1),
        ]);
    }
    story
}

/// Node 1 leads term 1. Its first entry is not committed yet.
pub fn new_leader() -> Vec<Reported> {
    with(group(&[1, 2, 3]), elected(1, 1, 0))
}

pub fn open(group: u64, session: u64, index: u64) -> Reported {
    in_group(
        group,
        Event::Open {
            shard: 0,
            session,
            index,
        },
    )
}

pub fn serve(group: u64, index: u64, session: u64, seq: u64, incarnation: u64) -> Reported {
    in_group(
        group,
        Event::Serve {
            shard: 0,
            config: 0,
            incarnation,
            index,
            session,
            seq,
        },
    )
}

pub fn owner(group: u64, index: u64, accepts: bool, incarnation: u64) -> Reported {
    let state = if accepts {
        ShardState::Serving
    } else {
        ShardState::Leaving
    };
    shard(group, index, state, incarnation)
}

pub fn shard(group: u64, index: u64, state: ShardState, incarnation: u64) -> Reported {
    let accepts = state == ShardState::Serving;
    in_group(
        group,
        Event::Ownership(Ownership {
            shard: 0,
            state: state as u64,
            accepts,
            incarnation,
            config: 0,
            index,
            bytes: 0,
        }),
    )
}

pub fn enter(config: u64, index: u64) -> Reported {
    event(1, Event::Enter { config, index })
}

/// Reports the events of a story. Returns where it was refused, and the message.
pub fn refused(strict: bool, story: &[Reported]) -> Option<(usize, String)> {
    trace::start();
    invariants::install();
    ownership::install();
    if strict {
        ledger::strict();
    }
    for (at, step) in story.iter().enumerate() {
        let (site, event) = match step {
            Reported::Event(site, event) => (*site, event.clone()),
            Reported::Damage(site) => {
                ledger::damaged(site.group, site.node);
                continue;
            }
        };
        let tell = AssertUnwindSafe(|| observe(site, event));
        if let Err(panic) = catch_unwind(tell) {
            let words = panic.downcast_ref::<String>().cloned();
            return Some((at, words.expect("a formatted message")));
        }
    }
    None
}

#[track_caller]
pub fn holds(story: Vec<Reported>) {
    assert_eq!(refused(false, &story), None);
}

/// Checks that the last event of the story, and no earlier one, breaks `invariant`.
#[track_caller]
pub fn breaks(invariant: &str, story: Vec<Reported>) {
    breaks_when(false, invariant, story);
}

/// The same; with `strict` only the harness may damage disks.
#[track_caller]
pub fn breaks_when(strict: bool, invariant: &str, story: Vec<Reported>) {
    let Some((at, why)) = refused(strict, &story) else {
        panic!("no event breaks {invariant}");
    };
    assert!(why.starts_with(&format!("{invariant}: ")), "{why}");
    assert_eq!(at, story.len() - 1, "too early: {why}");
}

/// The same, with the disk of member 2 damaged between the two parts.
#[track_caller]
pub fn breaks_after_damage(invariant: &str, before: Vec<Reported>, after: Vec<Reported>) {
    let damaged = Reported::Damage(Site { group: 1, node: 2 });
    breaks_when(true, invariant, with(with(before, [damaged]), after));
}

pub fn with(mut story: Vec<Reported>, end: impl IntoIterator<Item = Reported>) -> Vec<Reported> {
    story.extend(end);
    story
}

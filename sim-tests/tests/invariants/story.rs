//! Invented events, and how a story of them is told to the checks.

use kv_client::api::ShardState;
use sim_tests::sim::{invariants, ledger, ownership, trace};
use std::panic::{AssertUnwindSafe, catch_unwind};
use world::Site;
use world::observe;

pub const FOLLOWER: u64 = 0;
pub const PRE_CANDIDATE: u64 = 1;
pub const LEADER: u64 = 3;

/// An invented event: group, node, kind, fields.
pub type Reported = (u64, u64, &'static str, Vec<(&'static str, u64)>);

/// An event of group 1.
pub fn event(node: u64, kind: &'static str, fields: &[(&'static str, u64)]) -> Reported {
    (1, node, kind, fields.to_vec())
}

/// A node whose log names three voters.
pub fn voters(node: u64) -> Reported {
    event(node, "members", &[("voter", 1), ("voter", 2), ("voter", 3)])
}

/// A start whose recovery finds an empty log with this hard state.
pub fn start(node: u64, boot: u64, (term, vote): (u64, u64), damaged: bool) -> [Reported; 3] {
    let fields = [
        ("boot", boot),
        ("damaged", damaged.into()),
        ("lost", 0),
        ("abstains", damaged.into()),
        ("last", 0),
        ("term", term),
        ("vote", vote),
        ("base", 0),
        ("base_term", 0),
    ];
    [
        voters(node),
        event(node, "start", &fields),
        event(node, "started", &[]),
    ]
}

pub fn write(node: u64, number: u64, term: u64, vote: u64) -> Reported {
    event(
        node,
        "write",
        &[("number", number), ("term", term), ("vote", vote)],
    )
}

pub fn append(node: u64, term: u64, first: u64, last: u64, sum: u64) -> Reported {
    let fields = [
        ("term", term),
        ("first", first),
        ("last", last),
        ("sum", sum),
    ];
    event(node, "append", &fields)
}

pub fn sync(node: u64, write: u64) -> Reported {
    event(node, "sync", &[("write", write)])
}

pub fn role(node: u64, role: u64, term: u64, commit: u64) -> Reported {
    event(
        node,
        "role",
        &[
            ("role", role),
            ("term", term),
            ("leader", if role == LEADER { node } else { 0 }),
            ("commit", commit),
        ],
    )
}

/// A node is elected: it and the next one vote for it, with their votes on disk.
pub fn elected(node: u64, term: u64, commit: u64) -> Vec<Reported> {
    let mut story = Vec::new();
    for voter in [node, node % 3 + 1] {
        let number = 50 + term;
        let vote = event(voter, "vote", &[("to", node), ("term", term)]);
        story.extend([write(voter, number, term, node), sync(voter, number), vote]);
    }
    story.push(role(node, LEADER, term, commit));
    story
}

pub fn commit(node: u64, index: u64, term: u64, commit: u64) -> Reported {
    let fields = [("index", index), ("term", term), ("commit", commit)];
    event(node, "commit", &fields)
}

/// `state`: digest, log time, membership.
pub fn apply(node: u64, index: u64, state: [u64; 3]) -> Reported {
    let fields = [
        ("index", index),
        ("digest", state[0]),
        ("time", state[1]),
        ("membership", state[2]),
        ("durable", 0),
    ];
    event(node, "apply", &fields)
}

pub fn ack(node: u64, to: u64, term: u64, index: u64) -> Reported {
    event(node, "ack", &[("to", to), ("term", term), ("index", index)])
}

/// Three members start with empty logs. Then these get entry 1 of term 1, synced.
pub fn group(with_entry: &[u64]) -> Vec<Reported> {
    let mut story: Vec<Reported> = (1..=3).flat_map(|n| start(n, 1, (0, 0), false)).collect();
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
    let fields = [("shard", 0), ("session", session), ("index", index)];
    (group, 1, "open", fields.into())
}

pub fn serve(group: u64, index: u64, session: u64, seq: u64, incarnation: u64) -> Reported {
    let fields = [
        ("shard", 0),
        ("index", index),
        ("session", session),
        ("seq", seq),
        ("incarnation", incarnation),
    ];
    (group, 1, "serve", fields.into())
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
    let fields = [
        ("state", state as u64),
        ("shard", 0),
        ("index", index),
        ("accepts", accepts.into()),
        ("incarnation", incarnation),
        ("bytes", 0),
    ];
    (group, 1, "ownership", fields.into())
}

pub fn enter(config: u64, index: u64) -> Reported {
    event(1, "enter", &[("config", config), ("index", index)])
}

/// Reports the events of a story. Returns where it was refused, and the message.
pub fn refused(strict: bool, story: &[Reported]) -> Option<(usize, String)> {
    trace::start();
    invariants::install();
    ownership::install();
    if strict {
        ledger::strict();
    }
    for (at, (group, node, kind, fields)) in story.iter().enumerate() {
        if *kind == "damage 2" {
            ledger::damaged(1, 2);
            continue;
        }
        let site = Site {
            group: *group,
            node: *node,
        };
        let tell = AssertUnwindSafe(|| observe(site, kind, fields));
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
    let damaged = (0, 0, "damage 2", Vec::new());
    breaks_when(true, invariant, with(with(before, [damaged]), after));
}

pub fn with(mut story: Vec<Reported>, end: impl IntoIterator<Item = Reported>) -> Vec<Reported> {
    story.extend(end);
    story
}

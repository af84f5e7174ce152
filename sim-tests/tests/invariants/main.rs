//! Every invariant that is judged on the events of servers can fail. For each there is the shortest
//! story that breaks it: a list of invented events that is refused at its last event, and not
//! before.
#![cfg(madsim)]

mod members;

use kv_client::api::ShardState;
use sim_tests::sim::{invariants, ledger, ownership, trace};
use std::panic::{AssertUnwindSafe, catch_unwind};
use world::Site;
use world::observe;

const FOLLOWER: u64 = 0;
const LEADER: u64 = 3;

/// An invented event: group, node, kind, fields.
type Reported = (u64, u64, &'static str, Vec<(&'static str, u64)>);

/// An event of group 1.
fn event(node: u64, kind: &'static str, fields: &[(&'static str, u64)]) -> Reported {
    (1, node, kind, fields.to_vec())
}

/// A node whose log names three voters.
fn voters(node: u64) -> Reported {
    event(node, "members", &[("voter", 1), ("voter", 2), ("voter", 3)])
}

/// A start whose recovery finds an empty log with this hard state.
fn start(node: u64, boot: u64, (term, vote): (u64, u64), damaged: bool) -> [Reported; 3] {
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

fn write(node: u64, number: u64, term: u64, vote: u64) -> Reported {
    event(
        node,
        "write",
        &[("number", number), ("term", term), ("vote", vote)],
    )
}

fn append(node: u64, term: u64, first: u64, last: u64, sum: u64) -> Reported {
    let fields = [
        ("term", term),
        ("first", first),
        ("last", last),
        ("sum", sum),
    ];
    event(node, "append", &fields)
}

fn sync(node: u64, write: u64) -> Reported {
    event(node, "sync", &[("write", write)])
}

fn role(node: u64, role: u64, term: u64, commit: u64) -> Reported {
    event(
        node,
        "role",
        &[("role", role), ("term", term), ("commit", commit)],
    )
}

/// A node is elected: it and the next one vote for it, with their votes on disk.
fn elected(node: u64, term: u64, commit: u64) -> Vec<Reported> {
    let mut story = Vec::new();
    for voter in [node, node % 3 + 1] {
        let number = 50 + term;
        let vote = event(voter, "vote", &[("to", node), ("term", term)]);
        story.extend([write(voter, number, term, node), sync(voter, number), vote]);
    }
    story.push(role(node, LEADER, term, commit));
    story
}

fn commit(node: u64, index: u64, term: u64, commit: u64) -> Reported {
    let fields = [("index", index), ("term", term), ("commit", commit)];
    event(node, "commit", &fields)
}

/// `state`: digest, log time, membership.
fn apply(node: u64, index: u64, state: [u64; 3]) -> Reported {
    let fields = [
        ("index", index),
        ("digest", state[0]),
        ("time", state[1]),
        ("membership", state[2]),
        ("durable", 0),
    ];
    event(node, "apply", &fields)
}

fn ack(node: u64, to: u64, term: u64, index: u64) -> Reported {
    event(node, "ack", &[("to", to), ("term", term), ("index", index)])
}

/// Three members start with empty logs. Then these get entry 1 of term 1, synced.
fn group(with_entry: &[u64]) -> Vec<Reported> {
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

fn open(group: u64, session: u64, index: u64) -> Reported {
    let fields = [("shard", 0), ("session", session), ("index", index)];
    (group, 1, "open", fields.into())
}

fn serve(group: u64, index: u64, session: u64, seq: u64, incarnation: u64) -> Reported {
    let fields = [
        ("shard", 0),
        ("index", index),
        ("session", session),
        ("seq", seq),
        ("incarnation", incarnation),
    ];
    (group, 1, "serve", fields.into())
}

fn owner(group: u64, index: u64, accepts: bool, incarnation: u64) -> Reported {
    let fields = [
        ("shard", 0),
        ("index", index),
        ("accepts", accepts.into()),
        ("incarnation", incarnation),
    ];
    (group, 1, "ownership", fields.into())
}

fn enter(config: u64, index: u64) -> Reported {
    event(1, "enter", &[("config", config), ("index", index)])
}

/// Reports the events of a story. Returns where it was refused, and the message.
fn refused(strict: bool, story: &[Reported]) -> Option<(usize, String)> {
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

/// Checks that the last event of the story, and no earlier one, breaks `invariant`.
#[track_caller]
fn breaks(invariant: &str, story: Vec<Reported>) {
    breaks_when(false, invariant, story);
}

/// The same; with `strict` only the harness may damage disks.
#[track_caller]
fn breaks_when(strict: bool, invariant: &str, story: Vec<Reported>) {
    let Some((at, why)) = refused(strict, &story) else {
        panic!("no event breaks {invariant}");
    };
    assert!(why.starts_with(&format!("{invariant}: ")), "{why}");
    assert_eq!(at, story.len() - 1, "too early: {why}");
}

/// The same, with the disk of member 2 damaged between the two parts.
#[track_caller]
fn breaks_after_damage(invariant: &str, before: Vec<Reported>, after: Vec<Reported>) {
    let damaged = (0, 0, "damage 2", Vec::new());
    breaks_when(true, invariant, with(with(before, [damaged]), after));
}

fn with(mut story: Vec<Reported>, end: impl IntoIterator<Item = Reported>) -> Vec<Reported> {
    story.extend(end);
    story
}

#[test]
fn a_story_without_fault_is_believed() {
    let story = with(
        with(group(&[1, 2]), elected(1, 1, 0)),
        [
            ack(2, 1, 1, 1),
            event(1, "match", &[("follower", 2), ("index", 1)]),
            commit(1, 1, 1, 1),
            apply(1, 1, [5, 5, 0]),
            apply(2, 1, [5, 5, 0]),
            enter(1, 1),
            owner(1, 1, true, 1),
            open(1, 1, 2),
            serve(1, 3, 1, 1, 1),
            serve(1, 4, 1, 2, 1),
        ],
    );
    assert_eq!(refused(true, &story), None);
}

#[test]
fn i1_one_leader_in_a_term() {
    let led = || with(group(&[]), elected(1, 1, 0));
    breaks("I1", with(led(), [role(2, LEADER, 1, 0)]));
    // Nor does anybody lead without the votes of a quorum, given in this very term.
    breaks("I1", with(group(&[]), [role(1, LEADER, 1, 0)]));
    breaks("I1", with(led(), [role(1, LEADER, 2, 0)]));
}

/// A member that is asked again gives the same vote again, since its first answer may have been
/// lost.
#[test]
fn i1_a_vote_is_given_again() {
    let asked = |terms: &[u64]| {
        let stand = |term: &u64| event(1, "stand", &[("to", 2), ("term", *term)]);
        let on_disk = [write(1, 1, 2, 1), sync(1, 1), write(2, 1, 2, 1), sync(2, 1)];
        let vote = event(2, "vote", &[("to", 1), ("term", 2)]);
        let deny = event(2, "deny", &[("to", 1), ("term", 2)]);
        let stands = with(with(group(&[]), on_disk), terms.iter().map(stand));
        with(stands, [vote, deny])
    };
    breaks("I1", asked(&[2]));
    let led = elected(1, 2, 0);
    let late = event(2, "deny", &[("to", 1), ("term", 2)]);
    assert_eq!(refused(false, &with(with(group(&[]), led), [late])), None);
}

#[test]
fn i2_logs_match() {
    // Two logs have the same entry at index 2 and different ones before it.
    breaks(
        "I2",
        with(
            group(&[1]),
            [
                write(1, 2, 2, 0),
                append(1, 2, 2, 2, 8),
                write(2, 1, 2, 0),
                append(2, 2, 1, 2, 8),
            ],
        ),
    );
    // Two entries have the same index and term, but not the same content.
    breaks(
        "I2",
        with(group(&[1]), [write(2, 1, 1, 1), append(2, 1, 1, 1, 9)]),
    );
    // A member acknowledges an entry that the leader does not have.
    breaks(
        "I2",
        with(
            group(&[2]),
            [
                write(2, 2, 2, 1),
                sync(2, 2),
                write(1, 1, 2, 1),
                append(1, 2, 1, 1, 9),
            ]
            .into_iter()
            .chain(elected(1, 2, 0))
            .chain([ack(2, 1, 2, 1)]),
        ),
    );
    // A log has a gap.
    breaks(
        "I2",
        with(group(&[1]), [write(1, 2, 1, 1), append(1, 1, 3, 3, 9)]),
    );
}

#[test]
fn i3_a_leader_holds_what_was_committed() {
    let led = with(group(&[1, 2]), elected(1, 1, 0));
    let committed = with(led, [commit(1, 1, 1, 1)]);
    breaks("I3", with(committed.clone(), elected(3, 2, 0)));
    // Nor does anybody commit another entry at that index.
    breaks(
        "I3",
        with(
            committed,
            [
                write(3, 1, 2, 0),
                append(3, 2, 1, 1, 9),
                sync(3, 1),
                commit(3, 1, 2, 1),
            ],
        ),
    );
}

/// Every later leader has the entries that a follower has applied, so the follower cannot refuse
/// them.
#[test]
fn i3_a_follower_refuses_nothing_that_it_has_applied() {
    let applied = || with(group(&[1, 2]), [apply(2, 1, [5, 5, 0])]);
    let refuse = |previous, hint| event(2, "refuse", &[("previous", previous), ("hint", hint)]);
    assert_eq!(refused(false, &with(applied(), [refuse(5, 1)])), None);
    breaks("I3", with(applied(), [refuse(1, 0)]));
    breaks("I3", with(applied(), [refuse(5, 0)]));
}

#[test]
fn i4_the_same_entry_makes_the_same_state() {
    for other in [[6, 5, 5], [5, 6, 5], [5, 5, 6]] {
        let applied = [apply(1, 1, [5, 5, 5]), apply(2, 1, other)];
        breaks("I4", with(group(&[1, 2]), applied));
    }
}

#[test]
fn i5_committed_is_synced_by_a_quorum() {
    let led = |with_entry: &[u64], term| with(group(with_entry), elected(1, term, 0));
    breaks("I5", with(led(&[1], 1), [commit(1, 1, 1, 1)]));
    // Figure 8: the leader commits an entry of an earlier term by counting.
    breaks("I5", with(led(&[1, 2], 2), [commit(1, 1, 1, 1)]));
    // The leader believes that a follower holds an entry that is not on its disk.
    let believed = event(1, "match", &[("follower", 2), ("index", 1)]);
    breaks("I5", with(led(&[1], 1), [believed]));
}

/// Members 1 and 2 have the entry. Only the third may remove its state.
#[test]
fn i5_a_state_is_removed_only_if_a_quorum_of_others_has_everything() {
    let committed = with(group(&[1, 2]), elected(1, 1, 0));
    let committed = with(committed, [commit(1, 1, 1, 1)]);
    let remove = |node| event(node, "remove", &[("index", 1)]);
    breaks("I5", with(committed, [remove(3), remove(2)]));
}

/// While members change, the old voters and the new ones count, each on their own (§6).
#[test]
fn i1_and_i5_count_both_halves_of_a_joint_membership() {
    let joint = |old: &[u64]| {
        let old = old.iter().map(|node| ("outgoing", *node));
        let new = [("voter", 1), ("voter", 2)];
        event(
            1,
            "members",
            &new.into_iter().chain(old).collect::<Vec<_>>(),
        )
    };
    let stand = |old: &[u64]| with(with(group(&[1, 2]), [joint(old)]), elected(1, 1, 0));
    assert_eq!(refused(false, &stand(&[1, 2, 3])), None);
    breaks("I1", stand(&[1, 3]));
    let led = || with(group(&[1, 2]), elected(1, 1, 0));
    let counted = || event(1, "counted", &[("commit", 1)]);
    let both = with(led(), [joint(&[1, 2, 3]), counted()]);
    assert_eq!(refused(false, &both), None);
    breaks("I5", with(led(), [joint(&[1, 3]), counted()]));
}

/// An acknowledgement is under way while the entry is replaced by one of a later term. Only a
/// leader of an earlier term may still believe it. (Campaign seed 1001340, with five members.)
#[test]
fn i5_a_late_acknowledgement_is_believed_by_an_older_leader_only() {
    let replaced = |vote| [write(2, 90, 2, vote), append(2, 2, 1, 1, 8), sync(2, 90)];
    let believed = event(1, "match", &[("follower", 2), ("index", 1)]);
    let led = |term| with(group(&[1, 2]), elected(1, term, 0));
    let late = with(with(led(1), replaced(0)), [believed.clone()]);
    assert_eq!(refused(false, &late), None);
    breaks("I5", with(with(led(2), replaced(1)), [believed]));
}

#[test]
fn i6_nothing_goes_back() {
    breaks(
        "I6",
        with(
            group(&[]),
            [role(1, FOLLOWER, 2, 0), role(1, FOLLOWER, 1, 0)],
        ),
    );
    // The vote of a term does not change.
    breaks("I6", with(group(&[1]), [write(1, 2, 1, 2)]));
    breaks(
        "I6",
        with(group(&[1, 2]), [commit(1, 1, 1, 1), commit(1, 1, 1, 0)]),
    );
    breaks(
        "I6",
        with(
            group(&[1, 2]),
            [apply(1, 2, [5, 5, 0]), apply(1, 1, [5, 5, 0])],
        ),
    );
    // No member speaks of an earlier term than before.
    let say = |term| event(1, "say", &[("to", 2), ("term", term)]);
    let later = [write(1, 2, 2, 0), sync(1, 2), say(2), say(1)];
    breaks("I6", with(group(&[1]), later));
    // A vote that was on disk survives a restart.
    let forgotten = [start(1, 2, (1, 2), false)].into_iter().flatten();
    breaks("I6", with(group(&[1]), forgotten));
    // In a strict run nobody may report damage that the harness did not do.
    let [_, claims, _] = start(1, 2, (1, 1), true);
    breaks_when(true, "I6", with(group(&[1]), [claims]));
}

#[test]
fn i7_what_was_synced_is_there() {
    let empty = [start(1, 2, (1, 1), false)].into_iter().flatten();
    breaks("I7", with(group(&[1]), empty));
    // The log is compacted only behind the durable state.
    let durable = event(1, "durable", &[("index", 1)]);
    let cut = event(1, "compact", &[("index", 2)]);
    breaks("I7", with(group(&[1]), [durable, cut]));
}

#[test]
fn i8_a_read_sees_what_was_committed_before_it() {
    let ask = event(2, "ask", &[("read", 1)]);
    let index = |index| event(2, "read-index", &[("read", 1), ("index", index)]);
    breaks(
        "I8",
        with(group(&[1, 2]), [commit(1, 1, 1, 1), ask, index(0)]),
    );
    let answer = event(2, "answer", &[("index", 2), ("applied", 1)]);
    breaks("I8", with(group(&[]), [answer]));
}

#[test]
fn i9_once_and_in_order() {
    let opened = || vec![enter(1, 1), owner(1, 1, true, 1), open(1, 1, 2)];
    breaks("I9", with(opened(), [open(1, 1, 3)]));
    breaks("I9", with(opened(), [serve(1, 3, 1, 2, 1)]));
    let written = || with(opened(), [serve(1, 3, 1, 1, 1)]);
    breaks("I9", with(written(), [serve(1, 4, 1, 1, 1)]));
}

#[test]
fn i10_never_in_a_session_that_is_gone() {
    let served = vec![enter(1, 1), owner(1, 1, true, 1)];
    breaks("I10", with(served.clone(), [serve(1, 3, 1, 1, 1)]));
    let fields = [("shard", 0), ("session", 1), ("index", 3)];
    let expired = event(1, "expired", &fields);
    breaks(
        "I10",
        with(served, [open(1, 1, 2), expired, serve(1, 4, 1, 1, 1)]),
    );
}

#[test]
fn i11_one_owner() {
    breaks("I11", vec![owner(1, 1, true, 1), owner(2, 1, true, 2)]);
    let opened = || vec![owner(1, 1, true, 1), open(1, 1, 2)];
    breaks("I11", with(opened(), [serve(2, 3, 1, 1, 1)]));
    let given = [owner(1, 3, false, 1), serve(1, 4, 1, 1, 1)];
    breaks("I11", with(opened(), given));
    // The old owner stops serving as soon as it enters the configuration.
    let mut leaves = owner(1, 3, false, 1);
    leaves.3.push(("state", ShardState::Leaving as u64));
    breaks("I11", with(opened(), [enter(1, 3), leaves]));
}

#[test]
fn i13_what_was_given_away_is_not_seen_again() {
    let given = vec![
        owner(1, 1, true, 1),
        owner(1, 2, false, 1),
        owner(2, 1, true, 2),
        owner(2, 2, false, 2),
    ];
    breaks("I13", with(given, [owner(1, 3, true, 1)]));
    let other_copy = [owner(1, 1, true, 2), open(1, 1, 2), serve(1, 3, 1, 1, 1)];
    breaks("I13", other_copy.into());
}

#[test]
fn i15_no_configuration_is_skipped() {
    breaks("I15", vec![enter(1, 1), enter(3, 2)]);
    // Nor is one entered at two places.
    breaks("I15", vec![enter(1, 1), enter(1, 2)]);
}

#[test]
fn i16_no_promise_before_its_sync() {
    let unsynced = || with(group(&[]), [write(1, 1, 1, 2), append(1, 1, 1, 1, 7)]);
    let vote = event(1, "vote", &[("to", 2), ("term", 1)]);
    breaks("I16", with(unsynced(), [vote]));
    let stand = event(1, "stand", &[("to", 2), ("term", 1)]);
    breaks("I16", with(unsynced(), [stand]));
    breaks("I16", with(unsynced(), [ack(1, 2, 1, 1)]));
    let say = event(1, "say", &[("to", 2), ("term", 1)]);
    breaks("I16", with(unsynced(), [say]));
    // Nor is an un-synced entry applied.
    breaks("I16", with(unsynced(), [commit(1, 1, 1, 1)]));
    // The term is on disk and the entry is not.
    let voted = with(group(&[]), [write(1, 1, 1, 2), sync(1, 1)]);
    breaks("I16", with(voted, [ack(1, 2, 1, 1)]));
}

#[test]
fn i19_nobody_votes_with_a_hole() {
    // The harness damaged the disk of a member, which does not notice that its log is gone.
    let empty = || start(2, 2, (1, 1), false).into_iter();
    breaks_after_damage("I19", group(&[1, 2]), empty().collect());
    // It notices, but does not abstain.
    let [_, mut eager, _] = start(2, 2, (1, 1), true);
    eager.3.retain(|(name, _)| *name != "abstains");
    eager.3.push(("abstains", 0));
    let acknowledged = with(with(group(&[1, 2]), elected(1, 1, 0)), [ack(2, 1, 1, 1)]);
    breaks_after_damage("I19", acknowledged, vec![eager]);
    // It abstains, but votes all the same.
    let led = with(group(&[1, 2]), elected(1, 1, 0));
    let committed = with(led, [ack(2, 1, 1, 1), commit(1, 1, 1, 1)]);
    let damaged = start(2, 2, (1, 1), true).into_iter();
    let vote = event(2, "vote", &[("to", 3), ("term", 2)]);
    let votes = [write(2, 90, 2, 3), sync(2, 90), vote];
    breaks_after_damage("I19", committed, damaged.chain(votes).collect());
}

#[test]
fn i20_sizes_are_bounded() {
    breaks(
        "I20",
        vec![event(1, "sizes", &[("mail", 11), ("limit", 10)])],
    );
}

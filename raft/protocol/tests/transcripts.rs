//! Golden transcripts: scripted situations of a group, with everything each node did, and why.
//!
//! A file in `tests/transcripts` has comments (`#`), commands (`>`), and below each command what
//! followed from it. To write the files anew, run
//!
//! ```text
//! UPDATE_GOLDEN=1 cargo test -p raft-protocol transcripts
//! ```
//!
//! and read the difference before you accept it. The commands are:
//!
//! ```text
//! cluster N [seed=S]            N empty nodes
//! node ID [log=1,1,4] [term=T] [vote=V] [applied=I] [abstain=T,R] [not-bootstrapped] [lost]
//!                               replaces a node; the log is given by its terms
//! tick ID [N]                   N ticks
//! campaign ID                   ticks until the node campaigns
//! elect ID                      makes the node the leader
//! propose ID TEXT...            read ID NUMBER
//! write ID [N]                  N writes reach the disk, and the core does not know
//! report ID                     the core learns what is durable
//! persist ID...                 write and report
//! deliver [A->B...]             delivers the mails in flight, but not those that this causes;
//!                               without a selection all of them, in the order they were sent
//! drop [A->B...]                repeat [A->B...]
//! settle                        writes, reports and delivers until nothing is in flight
//! crash ID                      restart ID
//! compact ID INDEX              evict ID INDEX
//! damage ID KEEP                the disk keeps entries through KEEP, and the node abstains
//! lose ID                       the state of the state machine is lost
//! term ID T                     the disk of a stopped node says term T
//! append A->B TERM PREV,TERM COMMIT TERMS
//!                               an append as if A had sent it
//! bootstrap ID                  the node learns that the group is bootstrapped
//! transfer ID [TO]              the leader hands over
//! decline ID                    the node refuses leadership that is handed over
//! add ID [vote|for N]           the leader admits a learner, which starts once that is committed
//! remove ID N                   the leader removes a member
//! status                        logs
//! ```

#![allow(clippy::disallowed_methods)] // reads and writes real files

use crate::support::{Cluster, Disk, Parcel, log, membership, settings, show};
use raft_protocol::*;
use std::fmt::Write as _;
use std::path::Path;

fn id(word: &str) -> NodeId {
    word.parse()
        .unwrap_or_else(|_| panic!("not a number: {word}"))
}

/// Whether a command selects the mails between these nodes. Without a selection it means all.
fn selected(words: &[&str], from: NodeId, to: NodeId) -> bool {
    let pair = |word: &str| {
        let (a, b) = word
            .split_once("->")
            .unwrap_or_else(|| panic!("not A->B: {word}"));
        (a == "*" || id(a) == from) && (b == "*" || id(b) == to)
    };
    words.is_empty() || words.iter().any(|w| pair(w))
}

/// The command `node`.
fn place(cluster: &mut Cluster, words: &[&str]) {
    let node = id(words[0]);
    let mut disk = Disk {
        base: cluster.node(node).disk.base.clone(),
        bootstrapped: true,
        ..Disk::default()
    };
    for word in &words[1..] {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        let numbers: Vec<u64> = value.split(',').filter(|v| !v.is_empty()).map(id).collect();
        match key {
            "log" => disk.entries = log(&numbers),
            "term" => disk.hard.term = numbers[0],
            "vote" => disk.hard.vote = Some(numbers[0]),
            "applied" => disk.applied = numbers[0],
            "abstain" => {
                disk.hard.abstain = Some(Abstain {
                    term: numbers[0],
                    index: numbers[1],
                })
            }
            "not-bootstrapped" => disk.bootstrapped = false,
            "lost" => disk.state_lost = true,
            _ => panic!("unknown word {word}"),
        }
    }
    cluster.place(node, disk);
}

fn disk<'a>(cluster: &'a mut Cluster, node: &str) -> &'a mut Disk {
    let node = cluster.nodes.get_mut(&id(node)).expect("node exists");
    &mut node.disk
}

fn command(cluster: &mut Cluster, line: &str) {
    let words: Vec<&str> = line.split_whitespace().collect();
    let (verb, rest) = (words[0], &words[1..]);
    let count = |at: usize| rest.get(at).map(|w| id(w));
    match verb {
        "cluster" => {
            let seed = rest
                .get(1)
                .and_then(|w| w.strip_prefix("seed="))
                .map_or(1, id);
            *cluster = Cluster::new(id(rest[0]), settings(), seed);
        }
        "node" => place(cluster, rest),
        "tick" => cluster.tick(id(rest[0]), count(1).unwrap_or(1) as u32),
        "campaign" => cluster.campaign(id(rest[0])),
        "elect" => cluster.elect(id(rest[0])),
        "propose" => {
            let payloads = rest[1..].iter().map(Payload::from).collect();
            cluster.step(id(rest[0]), Input::Propose(payloads));
        }
        "read" => {
            cluster.checker.read_asked(id(rest[0]), id(rest[1]));
            cluster.step(id(rest[0]), Input::Read(id(rest[1])));
        }
        "write" => cluster.write(id(rest[0]), count(1).unwrap_or(u64::MAX) as usize),
        "report" => cluster.report(id(rest[0])),
        "persist" => rest.iter().for_each(|w| cluster.persist(id(w))),
        "deliver" | "drop" | "repeat" => {
            for mail in std::mem::take(&mut cluster.mail) {
                if !selected(rest, mail.from, mail.to) || verb == "repeat" {
                    cluster.mail.push(mail.clone());
                }
                if selected(rest, mail.from, mail.to) {
                    hand_over(cluster, verb, mail);
                }
            }
        }
        "settle" => cluster.settle(),
        "crash" => cluster.crash(id(rest[0])),
        "restart" => cluster.restart(id(rest[0])),
        "compact" => {
            let index = id(rest[1]);
            let disk = disk(cluster, rest[0]);
            disk.applied = disk.applied.max(index);
            disk.compact(index);
            cluster.step(id(rest[0]), Input::Compact(index));
        }
        "evict" => {
            cluster.step(id(rest[0]), Input::Evict(id(rest[1])));
        }
        "damage" => {
            let disk = disk(cluster, rest[0]);
            let (term, index) = (disk.hard.term, disk.last());
            disk.hard.abstain = Some(Abstain { term, index });
            let kept = id(rest[1]) - disk.base.index;
            disk.entries.truncate(kept as usize);
        }
        "lose" => {
            let disk = disk(cluster, rest[0]);
            (disk.state_lost, disk.applied) = (true, disk.base.index);
        }
        "term" => {
            let term = id(rest[1]);
            disk(cluster, rest[0]).hard = HardState {
                term,
                ..HardState::default()
            };
        }
        "append" => forged_append(cluster, rest),
        "bootstrap" => {
            let nodes = cluster.nodes.len() as u64;
            disk(cluster, rest[0]).bootstrapped = true;
            cluster.step(id(rest[0]), Input::Bootstrapped(membership(nodes)));
        }
        "transfer" => {
            cluster.step(id(rest[0]), Input::Transfer(count(1)));
        }
        "add" => {
            let goal = match rest[1..] {
                [] => None,
                ["vote"] => Some(Goal::Vote),
                ["for", old] => Some(Goal::Replace(id(old))),
                _ => panic!("unknown goal: {rest:?}"),
            };
            let disk = DiskId::from(cluster.core(id(rest[0])).membership().next_number());
            let change = Change::Add {
                disk,
                address: String::new(),
                goal,
            };
            cluster.step(id(rest[0]), Input::Change(change));
        }
        "remove" => {
            let change = Change::Remove(id(rest[1]));
            cluster.step(id(rest[0]), Input::Change(change));
        }
        "decline" => {
            cluster.step(id(rest[0]), Input::Decline(true));
        }
        "status" => {
            for node in cluster.up() {
                let line = show::status(node, &cluster.core(node).status());
                cluster.note(line);
            }
        }
        "logs" => {
            for node in cluster.up() {
                let core = cluster.core(node);
                let first = core.status().evicted_index + 1;
                let entries = core.entries(first, Index::MAX, usize::MAX);
                let line = format!("{node} holds {}", show::entries(entries));
                cluster.note(line);
            }
        }
        _ => panic!("unknown command {verb}"),
    }
    cluster.start_new_members();
    cluster.checker.log_matching(&cluster.nodes);
}

/// The command `append`.
fn forged_append(cluster: &mut Cluster, words: &[&str]) {
    let (from, to) = words[0].split_once("->").expect("A->B");
    let list = |at: usize| words[at].split(',').map(id).collect::<Vec<u64>>();
    let (prev, terms) = (list(2), list(4));
    let entries = terms.iter().zip(prev[0] + 1..);
    let message = Message::Append {
        term: id(words[1]),
        prev_index: prev[0],
        prev_term: prev[1],
        commit: id(words[3]),
        entries: entries.map(|(t, i)| crate::support::entry(*t, i)).collect(),
    };
    let from = id(from);
    cluster.step(id(to), Input::Receive { from, message });
}

/// Delivers or drops one mail, and notes it in the trace.
fn hand_over(cluster: &mut Cluster, verb: &str, mail: crate::support::Mail) {
    let what = match &mail.parcel {
        Parcel::Message(m) => show::message(m),
        Parcel::Offer { meta, .. } => format!("snapshot offer ({}, t{})", meta.index, meta.term),
        Parcel::Ready { meta } => format!("snapshot chunks ({}, t{})", meta.index, meta.term),
        Parcel::Sent { installed } => format!("snapshot installed: {installed:?}"),
        Parcel::Fetch(f) => format!("from its disk what {} needs behind {}", f.to, f.after),
    };
    let verb = if verb == "drop" { "lost" } else { "gets" };
    let line = format!("  {} {verb} from {}: {what}", mail.to, mail.from);
    cluster.note(line);
    if verb == "gets" {
        cluster.deliver(mail);
    }
}

/// Runs a script and returns it with what followed from each command.
fn run(script: &str) -> String {
    let mut cluster = Cluster::new(3, settings(), 1);
    let mut golden = String::new();
    for line in script.lines() {
        if let Some(words) = line.strip_prefix("> ") {
            command(&mut cluster, words);
            let _ = writeln!(golden, "{line}\n{}", std::mem::take(&mut cluster.trace));
        } else if line.starts_with('#') {
            let _ = writeln!(golden, "{line}");
        }
    }
    golden
}

fn check(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/transcripts")
        .join(name);
    let script =
        std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let golden = run(&script);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        return std::fs::write(&path, golden).expect("golden file is writable");
    }
    let differs = script
        .lines()
        .zip(golden.lines())
        .enumerate()
        .find(|(_, (a, b))| a != b);
    if let Some((n, (was, is))) = differs {
        panic!(
            "{name}:{}:\nexpected: {was}\nhappened: {is}\n\n{golden}",
            n + 1
        );
    }
    assert_eq!(
        script.len(),
        golden.len(),
        "{name}: the lengths differ:\n{golden}"
    );
}

macro_rules! transcripts {
    ($($name:ident)*) => {
        $(#[test] fn $name() { check(concat!(stringify!($name), ".txt")); })*

        #[test]
        fn every_file_is_run() {
            let known = [$(concat!(stringify!($name), ".txt")),*];
            let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts");
            for file in std::fs::read_dir(dir).expect("transcripts exist") {
                let name = file.expect("readable").file_name();
                assert!(known.iter().any(|k| **k == *name), "{name:?} is not run");
            }
        }
    };
}

transcripts! {
    abstain
    check_quorum
    conflict
    damage_noticed
    election
    figure_7
    figure_8
    from_disk
    lost_requests
    members_cut_off
    members_remove_leader
    members_replace
    members_snapshot
    pre_vote
    pre_vote_lower_term
    read_deposed
    read_follower
    read_leader
    replication
    single
    snapshot
    split_vote
    state_lost
    torn_restart
    transfer
    transfer_late
    transfer_refused
    not_bootstrapped
    write_overtake
}

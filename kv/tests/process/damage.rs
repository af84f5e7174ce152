//! Members whose files are damaged, whose directory is emptied, or whose directory is copied.

use crate::cluster::{Small, kv_args, peers};
use crate::machine::{Ports, turn, until};
use crate::program::{KV, Server};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

/// Damage to one file of a member that is down, and what must follow.
struct Case {
    what: &'static str,
    /// Finds the file in the data directory.
    file: fn(&Path) -> PathBuf,
    damage: fn(&mut Vec<u8>),
    then: Then,
}

enum Then {
    /// The member logs this, starts and catches up.
    Recovers(&'static str),
    /// The member exits and names the file. With the file restored it starts.
    Stops,
}

const CASES: [Case; 10] = [
    Case {
        what: "a log with a bit flipped in the middle",
        file: newest_segment,
        damage: |b| {
            let value = b.windows(64).position(|w| w == [b'x'; 64]);
            b[value.expect("a value")] ^= 1
        },
        then: Then::Recovers("damaged log, cut there; this node abstains"),
    },
    Case {
        what: "a log with its end zeroed",
        file: newest_segment,
        damage: |b| {
            // Behind the records a segment has zeros.
            let end = b.iter().rposition(|b| *b != 0).map_or(0, |at| at + 1);
            b[end - 20..end].fill(0)
        },
        then: Then::Recovers("cut an unfinished write off the log"),
    },
    Case {
        what: "a log with a bit flipped in one of its two headers",
        file: newest_segment,
        damage: |b| b[40] ^= 1,
        then: Then::Recovers(""),
    },
    Case {
        what: "a log without readable headers",
        file: newest_segment,
        damage: |b| b[..8192].fill(0),
        then: Then::Stops,
    },
    Case {
        what: "a truncated log",
        file: newest_segment,
        damage: |b| b.truncate(9000),
        then: Then::Stops,
    },
    Case {
        what: "an empty log file",
        file: newest_segment,
        damage: Vec::clear,
        then: Then::Stops,
    },
    Case {
        what: "a log that is noise",
        file: newest_segment,
        damage: |b| (0..).zip(b).for_each(|(n, b)| *b = (n * 7) as u8),
        then: Then::Stops,
    },
    Case {
        what: "a truncated identity",
        file: |data| data.join("IDENTITY"),
        damage: |b| b.truncate(30),
        then: Then::Stops,
    },
    Case {
        what: "an identity with a flipped bit",
        file: |data| data.join("IDENTITY"),
        damage: |b| b[25] ^= 1,
        then: Then::Stops,
    },
    Case {
        what: "a CURRENT of garbage",
        file: |data| data.join("CURRENT"),
        damage: |b| b.fill(b'?'),
        then: Then::Recovers("state lost: to be rebuilt from"),
    },
];

fn newest_segment(data: &Path) -> PathBuf {
    let entries = fs::read_dir(data.join("log")).expect("a log directory");
    let paths = entries.flatten().map(|entry| entry.path());
    let segments = paths.filter(|path| path.extension().is_some_and(|e| e == "seg"));
    segments.max().expect("a segment")
}

#[test]
fn damaged_files_are_recovered_from_or_named() {
    let _turn = turn();
    let mut small = Small::start();
    let value = "x".repeat(2000);
    for n in 0..20 {
        small.put(&format!("key-{n}"), &value);
    }
    for case in &CASES {
        damage(&mut small, case);
        small.put("after", case.what);
        small.has("after", case.what);
    }
    for n in 0..20 {
        small.has(&format!("key-{n}"), &value);
    }
}

#[test]
fn a_flipped_bit_in_the_index_of_a_run_is_recovered_from() {
    let _turn = turn();
    let mut small = Small::start();
    for from_end in [1, 9, 20] {
        let what = format!("byte {from_end} from the end");
        small.put("k", &what);
        small.caught_up(2, &what);
        let member = &mut small.members.servers[2];
        member.stop();
        let files = fs::read_dir(&member.data).expect("its data").flatten();
        let mut paths = files.map(|entry| entry.path());
        let path = paths.find(|path| path.extension().is_some_and(|e| e == "run"));
        let path = path.expect("a state");
        let mut bytes = fs::read(&path).expect("a file");
        let at = bytes.len() - from_end;
        bytes[at] ^= 4;
        fs::write(&path, bytes).expect("damage");
        member.start();
        small.caught_up(2, &what);
        small.has("k", &what);
    }
    let said = small.members.servers[2].said();
    assert!(said.contains("state lost: to be rebuilt"), "{said}");
    assert!(!said.contains("panicked"), "{said}");
}

/// Damages a file of the third member while it is down, and judges its next start.
fn damage(small: &mut Small, case: &Case) {
    let what = case.what;
    let member = &mut small.members.servers[2];
    // Killed: after a clean stop the state has everything, and the log is not needed.
    member.kill();
    let path = (case.file)(&member.data);
    let sound = fs::read(&path).expect("a file");
    let mut bytes = sound.clone();
    (case.damage)(&mut bytes);
    assert!(bytes != sound, "{what}: nothing is damaged");
    fs::write(&path, bytes).expect("damage");

    let before = member.said().len();
    let news = |member: &Server| member.said()[before..].to_string();
    member.start();
    match case.then {
        Then::Recovers(words) => {
            small.caught_up(2, what);
            let said = news(&small.members.servers[2]);
            assert!(said.contains(words), "{what}: {said}");
        }
        Then::Stops => {
            let ended = member.ended_within(PATIENCE);
            let said = news(member);
            assert_eq!(ended.and_then(|s| s.code()), Some(1), "{what}: {said}");
            assert!(said.contains(&path.display().to_string()), "{what}: {said}");
            fs::write(&path, &sound).expect("restored");
            member.start();
            small.caught_up(2, what);
        }
    }
    let said = news(&small.members.servers[2]);
    assert!(!said.contains("panicked"), "{what}: {said}");
}

#[test]
fn an_emptied_member_does_not_vote_until_it_is_replaced() {
    let _turn = turn();
    let mut small = Small::start();
    small.put("k", "v");
    small.members.servers[2].stop();
    fs::remove_dir_all(&small.members.servers[2].data).expect("emptied");
    small.members.servers[2].start();
    let why = until("it says that it does not vote", PATIENCE, || {
        let why = small.members.page(2)?.replica.not_voting?;
        why.contains("emptied").then_some(why)
    });
    assert!(
        why.contains("does not come back under its old number"),
        "{why}"
    );
    // The other two serve. If the emptied member led, they elect a leader first.
    small.put("k", "w");
    let status = small.up.kvctl(&["status"]).ok();
    assert!(status.contains("does not vote: "), "{status}");

    // With one of them left there is no majority: the emptied member does not count.
    small.members.servers[0].stop();
    let said = small.up.kvctl(&["put", "k", "lost", "--timeout", "3"]);
    assert!(matches!(said.code, Some(3 | 4)), "{said:?}");

    small.members.servers[0].start();
    until("a majority serves again", PATIENCE, || {
        let said = small.up.kvctl(&["get", "k", "--timeout", "2"]);
        (said.code == Some(0)).then_some(())
    });
    let page = small.members.page(2).expect("it answers");
    assert!(page.replica.not_voting.is_some());

    for (wrong, expected) in [
        (
            ["member", "replace", "2", "9"],
            "node 9 is no member of the group",
        ),
        (["member", "replace", "7", "1"], "group 7 never joined"),
        (["member", "add", "2", "127.0.0.1:1"], "127.0.0.1:1"),
    ] {
        small.up.kvctl(&wrong).fails(1, expected);
    }
    // As a new member it counts again.
    let said = small.up.kvctl(&["member", "replace", "2", "3"]).ok();
    assert_eq!(said, "node 4 is a member of group 2\n");
    small.members.servers[0].stop();
    small.put("k", "x");
    let list = small.up.kvctl(&["member", "list", "2"]).ok();
    let nodes: Vec<&str> = list.lines().filter_map(|l| l.split(' ').next()).collect();
    assert_eq!(nodes, ["NODE", "1", "2", "4"], "{list}");
}

/// The copy shuts the original out, which is safe. Both sides report it, the original in its status
/// too.
#[test]
fn a_copy_of_a_running_members_directory_is_reported() {
    let _turn = turn();
    let small = Small::start();
    small.put("k", "v");
    let (original, ctrlers) = (&small.members.servers[2], small.up.ctrlers.clone());
    copy(&original.data, &small.up.dir.path().join("copied"));
    let listen = format!("127.0.0.1:{}", Ports::find().base);
    let args = kv_args(2, 3, &peers(&small.members.addresses), &ctrlers, &listen);
    let mut copy = Server::new(small.up.dir.path(), "copied", KV, args);
    copy.start();

    let why = until("the original is shut out", PATIENCE, || {
        small.members.page(2)?.replica.not_voting
    });
    assert!(why.contains("a copy of its directory was started"), "{why}");
    let said = small.members.servers[2].said();
    assert!(said.contains("a peer refuses this server"), "{said}");
    for peer in &small.members.servers[..2] {
        let said = peer.said();
        assert!(said.contains("node 3 has started again"), "{said}");
    }

    // The group serves, with the copy and without it.
    small.put("k", "w");
    copy.stop();
    small.has("k", "w");
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("its data") {
        let entry = entry.expect("its data");
        let to = to.join(entry.file_name());
        match entry.file_type().expect("its data").is_dir() {
            true => copy(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).expect("a copy")),
        }
    }
}

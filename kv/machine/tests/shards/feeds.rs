//! Feeds beside expiry, flushes, trimming, restarts and moves in copy passes.

use super::cluster::{Cluster, done};
use super::group::Group;
use kv_machine::command::Command;
use kv_machine::copy_passes::Turn;
use kv_machine::query::Query;
use kv_redis::Reply;
use kv_redis::channels::{Classes, Filter, Kind};
use kv_wire::api::{Op, Response};
use kv_wire::feed::{Call, Entry, Event, FeedReply, FeedRequest, Position, Setting, Topic};
use world::codec::decode;

const HOUR_MS: u64 = 3_600_000;

fn respond(group: &mut Group, call: Call, from: Option<Position>) -> Response {
    let request = FeedRequest {
        call,
        shards: vec![(0, from)],
    };
    match request.changes() {
        true => decode(&group.commit(&Command::Feed(request.into()), 1)).unwrap(),
        false => group.ask(&Query::Feed(request.into())),
    }
}

/// `None`: the shard is not served there.
fn tell(group: &mut Group, call: Call, from: Option<Position>) -> Option<FeedReply> {
    match respond(group, call, from) {
        Response::Feed(mut replies) => Some(replies.remove(0).1),
        Response::WrongGroup { .. } => None,
        other => panic!("{other:?}"),
    }
}

fn shown(entry: Entry) -> String {
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    match entry {
        Entry::Changed(Event::Put { key, value, .. }) => {
            format!("{}={}", text(&key), text(value.as_deref().unwrap_or(b"?")))
        }
        Entry::Changed(Event::Delete { key, .. }) => format!("delete {}", text(&key)),
        Entry::Changed(Event::Expire { key, .. }) => format!("expire {}", text(&key)),
        Entry::Changed(Event::Flush { slots, .. }) => format!("flush {slots:?}"),
        Entry::Published(message, _) => text(&message.payload),
        other => format!("{other:?}"),
    }
}

#[derive(Clone)]
struct Reader(Topic, Position);

impl Reader {
    fn join(group: &mut Group, topic: Topic) -> Reader {
        match tell(group, Call::Join(topic.clone()), None) {
            Some(FeedReply::At(position)) => Reader(topic, position),
            other => panic!("{other:?}"),
        }
    }

    fn of(cluster: &mut Cluster, prefix: &'static str) -> Reader {
        Reader::join(cluster.owner(), Topic::Prefix(prefix.into()))
    }

    fn renew(&self, group: &mut Group) -> Option<FeedReply> {
        tell(group, Call::Join(self.0.clone()), Some(self.1))
    }

    /// All that a group has for it.
    fn read(&mut self, group: &mut Group) -> Vec<String> {
        let mut all = Vec::new();
        loop {
            match tell(group, Call::Pull(self.0.clone()), Some(self.1)) {
                Some(FeedReply::Entries(entries)) if !entries.is_empty() => {
                    for (entry, ordinal) in entries {
                        self.1.ordinal = ordinal;
                        all.push(shown(decode(&entry).unwrap()));
                    }
                }
                Some(FeedReply::Compacted) => return vec!["compacted".into()],
                _ => return all,
            }
        }
    }
}

fn run(cluster: &mut Cluster, lines: &str) {
    for line in lines.split("; ") {
        let reply = cluster.redis(Some(1), line);
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
    }
}

fn listen(cluster: &mut Cluster, number: u64, pattern: &'static str, count: u64) {
    let counts = vec![(
        Filter {
            kind: Kind::Pattern,
            name: pattern.into(),
        },
        count,
    )];
    let call = Call::Listen {
        server: 7,
        number,
        counts,
    };
    assert_eq!(tell(cluster.owner(), call, None), Some(FeedReply::Done));
}

#[test]
fn every_way_in_which_a_key_changes_is_an_event() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    run(&mut cluster, "set a0 before");
    let mut prefix = Reader::of(&mut cluster, "a");
    let mut key = Reader::join(cluster.owner(), Topic::Key("a".into()));
    run(
        &mut cluster,
        "mset a 1 b 2 ab 3; append a x; setnx a 0; del ab ac; rename b ab",
    );
    assert_eq!(
        prefix.read(cluster.owner()),
        ["a=1", "ab=3", "a=1x", "delete ab", "ab=2"]
    );
    assert_eq!(key.read(cluster.owner()), ["a=1", "a=1x"]);
    run(&mut cluster, "set a 2 px 1; set a 3 px 1");
    cluster.owner().commit(&Command::Expire { shard: 0 }, 5);
    run(&mut cluster, "setrange a 16384 x");
    cluster.execute(None, Op::Redis(kv_redis::Op::Write(kv_redis::Write::Flush)));
    run(&mut cluster, "set a 4");
    let expected = [
        "a=2",
        "expire a",
        "a=3",
        "expire a",
        "a=?",
        "flush 0..=16383",
        "a=4",
    ];
    assert_eq!(prefix.read(cluster.owner()), expected);
    assert_eq!(key.read(cluster.owner()), expected);
}

/// All schedules of six steps, from each of several places in a move that copies row by row.
#[test]
fn a_reader_gets_each_change_once_whenever_the_shard_moves() {
    const STEPS: u32 = 6;
    for (copied, schedule) in (0..6).flat_map(|n| (0..4u32.pow(STEPS)).map(move |s| (n, s))) {
        let mut cluster = Cluster::new(&[3, 3], 1);
        let mut reader = Reader::of(&mut cluster, "");
        let (mut written, mut seen) = (vec!["k=0".to_owned()], Vec::new());
        run(&mut cluster, "set k 0");
        cluster.enter(1);
        (0..copied).for_each(|_| _ = cluster.step(1));
        for step in (0..STEPS).map(|n| schedule >> (2 * n) & 3) {
            if step == 0 {
                cluster.step(1);
            }
            for (group, _) in &mut cluster.groups {
                match step {
                    1 if group.accepts() == [0] => {
                        let ops = vec![Op::Put {
                            key: "k".into(),
                            value: written.len().to_string().into(),
                        }];
                        group.commit(&Command::Execute { shard: 0, ops }, 1);
                        written.push(format!("k={}", written.len()));
                    }
                    2 => {
                        assert_ne!(reader.renew(group), Some(FeedReply::Compacted));
                        seen.extend(reader.read(group));
                    }
                    3 => group.restart(0),
                    _ => {}
                }
            }
        }
        cluster.hand_over(1);
        seen.extend(reader.read(cluster.owner()));
        assert_eq!(seen, written, "schedule {schedule} after {copied} rows");
    }
}

#[test]
fn a_frozen_copy_sends_its_readers_to_the_next_owner() {
    let mut cluster = Cluster::new(&[3, 3], usize::MAX);
    let Reader(topic, from) = Reader::of(&mut cluster, "");
    cluster.enter(1);
    while cluster.step(1) {}
    assert_eq!(tell(cluster.owner(), Call::Pull(topic), Some(from)), None);
}

#[test]
fn a_reader_that_joins_again_keeps_its_position() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    let reader = Reader::of(&mut cluster, "");
    run(&mut cluster, "set k unread");
    assert_eq!(reader.renew(cluster.owner()), Some(FeedReply::At(reader.1)));
}

#[test]
fn a_subscription_that_begins_between_the_passes_of_a_move_arrives() {
    let mut cluster = Cluster::new(&[3, 3], 1);
    run(&mut cluster, "mset a 1 b 2");
    cluster.enter(1);
    assert!(cluster.step(1));
    run(&mut cluster, "mset a 2 b 3");
    while cluster.groups[1].0.row(0).copy_passes.pass == 0 {
        assert!(cluster.step(1));
    }
    let mut reader = Reader::of(&mut cluster, "");
    cluster.hand_over(1);
    run(&mut cluster, "set a 3");
    assert_eq!(reader.read(cluster.owner()), ["a=3"]);
}

#[test]
fn a_lapse_leaves_no_row_and_no_unseen_gap() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    run(&mut cluster, "set a 0");
    let rows = cluster.owner().members[0].rows.len();
    let mut old = Reader::of(&mut cluster, "a");
    (0..3000).for_each(|_| run(&mut cluster, "set a 1"));
    cluster.owner().commit(&Command::Trim, HOUR_MS);
    cluster.owner().restart(0);
    assert_eq!(old.renew(cluster.owner()), Some(FeedReply::Compacted));
    done(cluster.owner(), &Command::Trim);
    run(&mut cluster, "set a unseen");
    assert_eq!(cluster.owner().members[0].rows.len(), rows);
    let mut new = Reader::of(&mut cluster, "a");
    run(&mut cluster, "set a 2");
    assert_eq!(old.read(cluster.owner()), ["compacted"]);
    assert_eq!(new.read(cluster.owner()), ["a=2"]);
    done(cluster.owner(), &Command::EndFeeds);
    assert_eq!(new.read(cluster.owner()), ["compacted"]);
}

#[test]
fn old_events_go_while_the_subscription_is_renewed() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    let mut slow = Reader::of(&mut cluster, "a");
    let mut quick = slow.clone();
    for (value, kept) in [(0, "a=0"), (1, "compacted"), (2, "compacted")] {
        run(&mut cluster, &format!("set a {value}"));
        let group = cluster.owner();
        group.commit(&Command::Trim, HOUR_MS * 3 / 4);
        assert_eq!(quick.read(group), [format!("a={value}")]);
        assert_eq!(slow.clone().read(group), [kept]);
        quick.renew(group);
    }
    assert_eq!(slow.read(cluster.owner()), ["compacted"]);
}

#[test]
fn the_longest_queue_makes_room_and_no_write_is_refused() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    done(
        cluster.owner(),
        &Command::Quota {
            disks: [(1, 160_000)].into(),
        },
    );
    let (mut quiet, mut slow) = (Reader::of(&mut cluster, "q"), Reader::of(&mut cluster, "b"));
    let mut quick = slow.clone();
    run(&mut cluster, "set q 1");
    for n in 0..500 {
        run(&mut cluster, &format!("set b {n:0500}"));
        assert_eq!(quick.read(cluster.owner()), [format!("b={n:0500}")]);
        assert!(cluster.owner().members[0].rows.bytes() < 11_000);
    }
    assert_eq!(quiet.read(cluster.owner()), ["q=1"]);
    assert_eq!(slow.read(cluster.owner()), ["compacted"]);
}

#[test]
fn too_many_topics_are_refused_until_unread_ones_lapse() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    let join = |group: &mut Group, n| {
        let call = Call::Join(Topic::Key(format!("{n:65024}").into()));
        matches!(respond(group, call, None), Response::Feed(_))
    };
    let group = cluster.owner();
    assert_eq!((0..1000).find(|n| !join(group, *n)), Some(512));
    assert!(join(group, 0), "it shares a subscription");
    group.commit(&Command::Trim, 300_001);
    assert!(join(group, 512));
}

#[test]
fn a_message_is_kept_whole_and_only_if_its_write_takes_effect() {
    let mut cluster = Cluster::new(&[3, 3], usize::MAX);
    let mut server = Reader::join(cluster.owner(), Topic::Messages(7));
    listen(&mut cluster, 2, "c*", 3);
    // A late copy.
    listen(&mut cluster, 1, "c*", 0);
    let long = "x".repeat(2 << 20);
    for (line, count) in [
        ("publish c1 short", 3),
        ("publish d no", 0),
        ("spublish c1 no", 0),
        (&format!("publish c2 {long}"), 3),
    ] {
        assert_eq!(cluster.redis(None, line), Reply::Integer(count));
    }
    let message = kv_redis::channels::Message {
        channel: "c".into(),
        payload: "aborted".into(),
        sharded: false,
    };
    let ops = vec![
        Op::Redis(message.into()),
        Op::Expect {
            key: "k".into(),
            version: Some(1),
        },
    ];
    cluster
        .owner()
        .commit(&Command::Execute { shard: 0, ops }, 1);
    cluster.move_to(1);
    assert_eq!(cluster.redis(None, "publish c moved"), Reply::Integer(3));
    assert!(server.read(cluster.owner()) == ["Listening(2)", "short", &long, "moved"]);
    cluster.owner().commit(&Command::Trim, 30_001);
    assert_eq!(cluster.redis(None, "publish c lapsed"), Reply::Integer(0));
}

#[test]
fn notifications_have_the_names_and_the_order_of_redis() {
    let mut cluster = Cluster::new(&[3], usize::MAX);
    let mut server = Reader::join(cluster.owner(), Topic::Messages(7));
    listen(&mut cluster, 1, "__keyspace@0__:*", 1);
    for (stamp, letters) in [(2, "KAn"), (1, "")] {
        let classes = Classes::parse(letters.as_bytes()).unwrap();
        tell(cluster.owner(), Call::Set(Setting { stamp, classes }), None);
    }
    cluster.owner().restart(0);
    server.read(cluster.owner());
    for (lines, events) in [
        (
            "set a 1 ex 9; set a 2 nx; set a 2 keepttl",
            "new set expire set",
        ),
        (
            "decr a; incrbyfloat a 1; append a x; setrange a 0 y",
            "incrby incrbyfloat append setrange",
        ),
        (
            "persist a; persist a; getex a ex 5; getex a persist",
            "persist expire persist",
        ),
        (
            "rename a b; copy b a; del b c; getdel a",
            "new rename_from rename_to new copy_to del del",
        ),
        (
            "setbit a 1 1; bitfield a set u8 0 3; bitop not a a",
            "new setbit setbit set",
        ),
        ("expire a 0; pfadd a x; pfadd a x", "del new pfadd"),
        ("pexpire a 1; mset a 1", "expire expired new set"),
    ] {
        run(&mut cluster, lines);
        assert_eq!(server.read(cluster.owner()).join(" "), events, "{lines}");
    }
}

/// Appends ten bytes to `k`, so many times. Returns the events.
fn appends(cluster: &mut Cluster, count: usize) -> Vec<String> {
    let append = |n| {
        run(cluster, &format!("append k {n:010}"));
        let Reply::Bulk(value) = cluster.redis(None, "get k") else {
            panic!("it was written");
        };
        format!("k={}", value.escape_ascii())
    };
    (0..count).map(append).collect()
}

#[test]
fn the_events_of_appends_take_space_in_proportion_to_their_number() {
    let mut cluster = Cluster::new(&[4, 4], 1000);
    let mut reader = Reader::of(&mut cluster, "");
    let written = appends(&mut cluster, 1600);
    let bytes = cluster.owner().members[0].rows.bytes();
    assert!(bytes < 1600 * 80, "{bytes}");
    cluster.move_to(1);
    cluster.owner().restart(0);
    assert!(reader.read(cluster.owner()) == written);
}

#[test]
fn a_value_that_grows_anew_leaves_the_earlier_events_as_they_were() {
    let mut cluster = Cluster::new(&[4], usize::MAX);
    let mut reader = Reader::of(&mut cluster, "");
    let mut written = appends(&mut cluster, 20);
    run(&mut cluster, "set k other");
    written.push("k=other".into());
    written.extend(appends(&mut cluster, 30));
    assert_eq!(reader.read(cluster.owner()), written);
}

#[test]
fn a_shared_value_goes_with_the_last_event_that_needs_it() {
    let mut cluster = Cluster::new(&[4], usize::MAX);
    let renewed = Reader::of(&mut cluster, "");
    run(&mut cluster, "set k 0; del k; set k 0");
    let pass = |cluster: &mut Cluster| {
        let group = cluster.owner();
        group.commit(&Command::Trim, HOUR_MS * 3 / 4);
        Reader::join(group, renewed.0.clone())
    };
    (0..2).for_each(|_| _ = pass(&mut cluster));
    let size = |cluster: &mut Cluster| cluster.owner().members[0].rows.len();
    let empty = size(&mut cluster);
    appends(&mut cluster, 30);
    // The older events of one value are trimmed, and then all those of a former one.
    for lines in ["append k x", "set k 1", "del k"] {
        let mut reader = pass(&mut cluster);
        run(&mut cluster, lines);
        reader.read(cluster.owner());
        let written = appends(&mut cluster, 30);
        cluster.owner().commit(&Command::Trim, HOUR_MS / 8);
        let later = reader.clone();
        later.renew(cluster.owner());
        cluster.owner().commit(&Command::Trim, HOUR_MS / 2);
        later.renew(cluster.owner());
        assert_eq!(reader.read(cluster.owner()), written, "{lines}");
    }
    (0..2).for_each(|_| _ = pass(&mut cluster));
    assert_eq!(size(&mut cluster), empty);
}

#[test]
fn a_shard_with_shared_values_waits_for_a_new_owner_of_level_3() {
    let mut cluster = Cluster::new(&[4, 3], 300);
    let mut reader = Reader::of(&mut cluster, "");
    let written = appends(&mut cluster, 30);
    cluster.enter(1);
    assert!(!cluster.step(1));
    assert_eq!(cluster.owner().accepts(), [0]);
    cluster.raise(1, 4);
    cluster.hand_over(1);
    assert_eq!(reader.read(cluster.owner()), written);
}

#[test]
fn a_frozen_one_arrives_with_all_its_events_or_with_a_gap() {
    let mut gaps = 0;
    for rises_after in 0..12 {
        let mut cluster = Cluster::new(&[4, 3], 1);
        let mut reader = Reader::of(&mut cluster, "k");
        run(&mut cluster, "mset a 1 b 2 c 3; rpush list 1");
        cluster.enter(1);
        assert!(cluster.step(1));
        // They come between the check that allows the freeze and its entry.
        let written = appends(&mut cluster, 30);
        let (shard, num, attempt, round, last) = (0, 2, 1, 1, true);
        done(
            cluster.owner(),
            &Command::Turn(Turn {
                shard,
                num,
                attempt,
                pass: round,
                last,
            }),
        );
        (0..rises_after).for_each(|_| _ = cluster.step(1));
        cluster.raise(1, 4);
        cluster.hand_over(1);
        assert_eq!(
            cluster.redis(None, "exists a b c k list"),
            Reply::Integer(5)
        );
        let seen = reader.read(cluster.owner());
        gaps += usize::from(seen != written);
        assert!(
            seen == written || seen == ["compacted"],
            "{rises_after}: {seen:?}"
        );
    }
    assert!((1..12).contains(&gaps), "{gaps}");
}

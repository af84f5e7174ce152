//! Questions about keys in several shards of a group, and about their versions.

use super::group::Group;
use super::shares::step;
use bytes::Bytes;
use kv_machine::query::{Answer, Asked, Query};
use kv_redis::level::GROUP_READS;
use kv_redis::parse::{self, Clock};
use kv_redis::{Deadline, Reply};
use kv_wire::api::Op;
use kv_wire::question::{Question, QuestionReply, Questions};
use kv_wire::slot;
use kv_wire::step::{AtomicWrite, Step};
use kv_wire::txn::claims;
use raft::TypedMachine;

/// Most bytes of a reply, for each of its keys.
const LIMIT: u64 = 4000;

/// A group that has the first two of three shards.
fn group() -> Group {
    let mut group = super::shares::group();
    group.set(GROUP_READS, usize::MAX);
    group
}

fn key(shard: u32, n: usize) -> String {
    String::from_utf8(super::steps::key(shard, 3, n).to_vec()).expect("text")
}

/// The operation of a command, and the shard of its first key.
fn parsed(line: &str) -> (u32, kv_redis::Op) {
    let words = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
    let name = str::from_utf8(&words[0]).expect("text");
    let op = parse::op(name, &words, Clock { unix_ms: 0 });
    let op = op.expect("a command on keys").expect("its arguments");
    (slot::shard(&words[1], 3), op)
}

fn write(group: &mut Group, line: &str) {
    let (shard, op) = parsed(line);
    let writes = vec![AtomicWrite(vec![Op::Redis(op)])];
    step(group, shard, Step::Run(writes));
}

fn read(line: &str) -> Question {
    match parsed(line) {
        (shard, kv_redis::Op::Read(read)) => Question::Read(shard, read),
        _ => panic!("{line} is no read"),
    }
}

/// The answers to all questions, each with its deadline. A query may end after any question.
fn ask_all(group: &Group, mut left: &[Question]) -> Vec<(Option<Deadline>, QuestionReply)> {
    let (member, mut all) = (&group.members[0], Vec::new());
    while !left.is_empty() {
        let (questions, limit) = (left.to_vec(), LIMIT);
        let asked = Asked {
            questions: Questions { questions, limit }.into(),
            programs: Vec::new(),
            now: None,
        };
        let query = Query::Each(asked.into());
        match (member.machine).read_typed(&member.rows, group.time_ms, &query) {
            Ok(Answer::Each(answers)) => {
                left = &left[answers.len()..];
                all.extend(answers);
            }
            _ => panic!("it is not answered"),
        }
    }
    all
}

fn ask(group: &Group, question: Question) -> QuestionReply {
    ask_all(group, &[question]).remove(0).1
}

fn versions(group: &Group, keys: &[&String]) -> Vec<u64> {
    let keys = keys.iter().map(|key| Bytes::from(key.to_string()));
    match ask(group, Question::Versions(keys.collect())) {
        QuestionReply::Versions(versions) => versions.to_vec(),
        other => panic!("{other:?}"),
    }
}

/// The keys hold short and long strings, with and without a deadline, lists, or nothing. The
/// questions begin and end anywhere among the keys that a query looks up together.
#[test]
fn an_mget_of_two_shards_has_the_value_of_each_key() {
    let (mut group, mut keys, mut values) = (group(), Vec::new(), Vec::new());
    for n in 0..150 {
        let (key, value) = (key(n as u32 % 2, n), n.to_string().repeat(1 + n % 3 * 200));
        match n % 5 {
            0 | 1 => write(&mut group, &format!("set {key} {value}")),
            2 => write(&mut group, &format!("set {key} {value} ex 99")),
            3 => write(&mut group, &format!("rpush {key} {value}")),
            _ => {}
        }
        keys.push(key);
        values.push(Reply::value((n % 5 < 3).then(|| value.into())));
    }
    let (mut questions, mut expected) = (Vec::new(), Vec::new());
    for count in [1, 7, 60, 2, 150, 10, 64, 3] {
        // Each key comes twice.
        let places = Vec::from_iter((0..count).map(|n| (count + n / 2 * 7) % keys.len()));
        let named = String::from_iter(places.iter().map(|place| format!(" {}", keys[*place])));
        questions.push(read(&format!("mget{named}")));
        let each = places.iter().map(|place| values[*place].clone());
        expected.push(QuestionReply::Reply(Reply::Array(each.collect())));
    }
    let answers = ask_all(&group, &questions).into_iter();
    assert!(Vec::from_iter(answers.map(|(_, answer)| answer)) == expected);
}

#[test]
fn collections_of_two_shards_are_read_with_the_deadline_of_either() {
    let (mut group, one, other) = (group(), key(0, 0), key(1, 0));
    for (key, first) in [(&one, 0), (&other, 199)] {
        let members = String::from_iter((first..first + 200).map(|n| format!(" {n:040}")));
        write(&mut group, &format!("sadd {key}{members}"));
    }
    write(&mut group, &format!("pexpire {other} 500"));
    let (until, answer) = ask_all(&group, &[read(&format!("sinter {one} {other}"))]).remove(0);
    let Some(Reply::Array(common) | Reply::Set(common)) = answer.reply() else {
        panic!("{answer:?}");
    };
    assert_eq!(*common, [Reply::bulk(format!("{:040}", 199))]);
    assert_eq!(until.map(|at| at.log_ms), Some(group.time_ms + 500));
}

#[test]
fn a_short_string_is_read_until_its_deadline() {
    let (mut group, lasting, brief) = (group(), key(0, 0), key(1, 0));
    write(&mut group, &format!("set {lasting} a"));
    write(&mut group, &format!("set {brief} b px 500"));
    let (end_ms, alive) = (group.time_ms + 500, versions(&group, &[&lasting, &brief]));
    let questions = [
        read(&format!("get {brief}")),
        read(&format!("mget {lasting} {brief}")),
    ];
    let answers = |until: Option<Deadline>, value: Reply| {
        let both = Reply::Array(vec![Reply::bulk("a"), value.clone()]);
        [value, both].map(|reply| (until, QuestionReply::Reply(reply)))
    };
    group.time_ms = end_ms - 1;
    let before = answers(Some(Deadline::at(end_ms)), Reply::bulk("b"));
    assert_eq!(ask_all(&group, &questions), before);
    assert_eq!(versions(&group, &[&lasting, &brief]), alive);
    group.time_ms = end_ms;
    assert_eq!(ask_all(&group, &questions), answers(None, Reply::Null));
    assert_ne!(versions(&group, &[&lasting, &brief]), alive);
}

#[test]
fn a_reply_has_room_for_each_of_its_keys() {
    let (mut group, one, other) = (group(), key(0, 0), key(1, 0));
    let (mget, value) = (read(&format!("mget {one} {other}")), "v".repeat(5000));
    write(&mut group, &format!("set {one} {value}"));
    let both = Reply::Array(vec![Reply::bulk(value.clone()), Reply::Null]);
    assert!(ask(&group, mget.clone()) == QuestionReply::Reply(both));
    write(&mut group, &format!("set {other} {value}"));
    let size = Reply::Array(vec![Reply::bulk(value); 2]).size();
    assert_eq!(ask(&group, mget), QuestionReply::Long(size as u64));
}

#[test]
fn a_key_that_is_locked_or_elsewhere_has_neither_a_reply_nor_a_version() {
    let (mut group, free, locked, elsewhere) = (group(), key(0, 0), key(1, 0), key(2, 0));
    write(&mut group, &format!("set {locked} v"));
    assert_eq!(versions(&group, &[&free, &locked, &free]).len(), 3);
    let key = Bytes::from(locked.clone());
    let claim = claims(&[Op::Delete { key }], 3).remove(&1);
    step(&mut group, 1, Step::Begin(1, claim.expect("its shard")));
    for other in [&locked, &elsewhere] {
        let mget = read(&format!("mget {free} {other}"));
        assert_eq!(ask(&group, mget), QuestionReply::AskAlone);
        assert_eq!(versions(&group, &[&free, other, &free]).len(), 1);
    }
}

#[test]
fn a_version_comes_with_the_reply_and_changes_only_with_its_key() {
    let (mut group, still, busy) = (group(), key(0, 0), key(1, 0));
    let mut seen = vec![versions(&group, &[&still, &busy])];
    for lines in [
        "set ? 1",
        "set ? 1",
        "pexpire ? 5000",
        "del ?",
        "set ? 1;del ?",
        "set ? 1 px 1;get ?",
    ] {
        for line in lines.replace('?', &busy).split(';') {
            write(&mut group, line);
        }
        let now = versions(&group, &[&still, &busy]);
        assert!(now[0] == seen[0][0] && !seen.contains(&now), "{lines}");
        let Question::Read(shard, mget) = read(&format!("mget {still} {busy}")) else {
            unreachable!("it is a read");
        };
        let answer = ask(&group, Question::VersionedRead(shard, mget));
        assert!(matches!(answer, QuestionReply::Versioned(_, all) if all[..] == now[..]));
        seen.push(now);
    }
}

//! The short way of plain `SET`s stores what the usual one does, which a run of level 3 takes. The
//! short way of `GET`s leaves to the usual one the reads that may be refused.

use super::group::Group;
use super::shares::{group, step};
use bytes::Bytes;
use kv_machine::command::{Command, Enter};
use kv_machine::query::{Answer, Asked, Query};
use kv_machine::state::to_runs;
use kv_machine::value::PIECE_BYTES;
use kv_redis::parse::{self, Clock};
use kv_redis::{Reply, database};
use kv_wire::api::{MAX_KEY, Op, Outcome};
use kv_wire::feed::{Call, FeedRequest, Topic};
use kv_wire::question::{Question, QuestionReply, Questions};
use kv_wire::slot;
use kv_wire::step::{AtomicWrite, Share, Step, StepReply};
use kv_wire::txn::claims;
use raft::{LogPosition, Machine, TypedMachine};
use world::rng::Rng;

fn op(words: &[&[u8]]) -> Op {
    let words = Vec::from_iter(words.iter().map(|word| Bytes::copy_from_slice(word)));
    let name = str::from_utf8(&words[0]).expect("text");
    let parsed = parse::op(name, &words, Clock { unix_ms: 0 });
    Op::Redis(parsed.expect("a command on keys").expect("its arguments"))
}

/// One of 40 keys in two databases. Few are in the shard that the group lacks.
fn key(rng: &mut Rng) -> Bytes {
    loop {
        let name = Bytes::from(format!("k{}", rng.below(20)));
        if slot::shard(&name, 3) < 2 || rng.below(20) == 0 {
            return database::key(rng.below(2) as u8, &name);
        }
    }
}

fn write(rng: &mut Rng) -> AtomicWrite {
    let lengths = [0, 1, 5, 5, 5, 200, 1500, PIECE_BYTES, PIECE_BYTES + 1];
    let length = lengths[rng.below(lengths.len() as u64) as usize];
    let (key, value) = (key(rng), vec![rng.below(256) as u8; length]);
    AtomicWrite(match rng.below(16) {
        0 => vec![op(&[b"set", &key, &value, b"px", b"3"])],
        1 => vec![op(&[b"set", &key, &value, b"nx"])],
        2 => vec![op(&[b"del", &key])],
        3 => vec![op(&[b"rpush", &key, &value])],
        4 => vec![op(&[b"set", &key, &value]), op(&[b"strlen", &key])],
        5 => Vec::new(),
        _ => vec![op(&[b"set", &key, &value])],
    })
}

/// Now and then something that keeps a `SET` from the short way: a lock, a quota or a feed.
fn obstacle(rng: &mut Rng, group: &Group) -> Option<Command> {
    let key = key(rng);
    let shard = slot::shard(&key, 3);
    Some(match rng.below(30) {
        0 => {
            let claim = claims(&[Op::Delete { key }], 3).remove(&shard)?;
            let (seq, step) = (None, Step::Begin(1, claim).into());
            Command::Step { shard, seq, step }
        }
        1..=3 => {
            let disks = [(1, group.members[0].rows.bytes() + rng.below(40_000))].into();
            Command::Quota { disks }
        }
        4 => Command::Feed(FeedRequest::new(Call::Join(Topic::Key(key)), [shard]).into()),
        _ => return None,
    })
}

#[test]
fn a_shared_step_stores_and_answers_what_a_run_does() {
    let (mut done, mut refused, mut stopped) = (0, 0, 0);
    for seed in 0..40 {
        let (mut rng, mut short, mut usual) = (Rng::new(seed), group(), group());
        for _ in 0..30 {
            if let Some(command) = obstacle(&mut rng, &usual) {
                assert_eq!(short.commit(&command, 1), usual.commit(&command, 1));
            }
            let writes = Vec::from_iter((0..=rng.below(8)).map(|_| write(&mut rng)));
            let shared = Step::Shared(vec![
                Share::Run(Default::default()),
                Share::Run(writes.clone().into()),
            ]);
            let (StepReply::Shared(mut all), StepReply::Ran(expected, obstacle)) = (
                step(&mut short, 0, shared),
                step(&mut usual, 0, Step::Run(writes.clone())),
            ) else {
                panic!("seed {seed}: a step is refused");
            };
            let (mut written, stop) = all.remove(1);
            for (written, AtomicWrite(ops)) in written.iter_mut().zip(&writes) {
                refused += usize::from(written.is_err());
                if written.as_ref().is_ok_and(Vec::is_empty) && !ops.is_empty() {
                    (*written, done) = (Ok(vec![Outcome::Reply(Reply::ok())]), done + 1);
                }
            }
            stopped += usize::from(stop.is_some());
            assert_eq!((written, stop), (expected, obstacle), "seed {seed}");
            let rows = |group: &Group| group.members[0].rows.range(b"", b"", 9999, usize::MAX);
            assert!(rows(&short).ok() == rows(&usual).ok(), "seed {seed}");
            let digest = |group: &Group| group.members[0].rows.digest();
            assert_eq!(digest(&short), digest(&usual), "seed {seed}");
        }
    }
    assert!(
        done > 1000 && refused > 20 && stopped > 20,
        "{done} {refused} {stopped}"
    );
}

#[test]
fn its_limits_hold_and_a_damaged_entry_stops_the_member() {
    let set = |key: &[u8], bytes| AtomicWrite(vec![op(&[b"set", key, &vec![0; bytes]])]);
    let command = |writes: Vec<AtomicWrite>| {
        let (shard, seq, step) = (
            0,
            None,
            Step::Shared(vec![Share::Run(writes.into())]).into(),
        );
        Command::Step { shard, seq, step }
    };
    let mut group = group();
    let before = group.members[0].rows.digest();
    for writes in [
        vec![set(&[1; MAX_KEY + 1], 1)],
        vec![set(b"k", PIECE_BYTES); 600],
        vec![set(b"k", 1); 1025],
    ] {
        let reply = postcard::from_bytes(&group.commit(&command(writes), 1));
        assert!(matches!(reply, Ok(kv_wire::api::Response::Invalid(_))));
    }
    let whole = command(vec![set(b"a", 3), set(b"b", 3)]).to_dated_bytes(5);
    let longer = [&whole[..], &[0]].concat();
    let (index, term, time_ms, member) = (99, 1, 99, &mut group.members[0]);
    for bytes in (0..whole.len())
        .map(|end| &whole[..end])
        .chain([&longer[..]])
    {
        let at = LogPosition {
            index,
            term,
            time_ms,
        };
        assert!(member.machine.apply(&mut member.rows, at, bytes).is_err());
    }
    assert_eq!(member.rows.digest(), before);
}

#[test]
fn a_deadline_before_the_last_one_found_is_found_too() {
    let (mut group, mut next) = (group(), Vec::new());
    let shard = slot::shard(b"{b}", 3);
    for (key, ttl) in [
        ("{b}1", "9000"),
        ("{b}2", "5000"),
        ("{b}2", "7000"),
        ("{b}3", "0"),
    ] {
        let expire = op(&[b"pexpire", key.as_bytes(), ttl.as_bytes()]);
        let write = AtomicWrite(vec![op(&[b"set", key.as_bytes(), b"v"]), expire]);
        step(&mut group, shard, Step::Run(vec![write]));
        let found: Option<(u32, u64)> = group.ask(&kv_machine::query::Query::Deadline);
        next.push(found.expect("a key expires").1 - group.time_ms);
    }
    assert_eq!(next, [9000, 5000, 7000, 6999]);
    group.commit(&Command::Expire { shard }, 8000);
    assert_eq!(group.page().shards[shard as usize].keys, 1);
}

/// The answer to a `GET` that names this shard, and takes a reply of so many bytes.
fn get(group: &Group, shard: u32, key: &Bytes, limit: u64) -> QuestionReply {
    let all = vec![Question::Read(shard, kv_redis::Read::Get(key.clone()))];
    let asked = Asked {
        questions: Questions {
            questions: all,
            limit,
        }
        .into(),
        programs: Vec::new(),
        now: None,
    };
    let (member, query) = (&group.members[0], Query::Each(asked.into()));
    match member
        .machine
        .read_typed(&member.rows, group.time_ms, &query)
    {
        Ok(Answer::Each(mut one)) => one.remove(0).1,
        _ => panic!("it is not answered"),
    }
}

#[test]
fn a_row_in_memory_is_no_reply_if_it_is_long_locked_or_not_served() {
    let (mut group, keys) = (group(), [0, 1].map(|shard| super::steps::key(shard, 3, 0)));
    for (shard, key) in (0..).zip(&keys) {
        let set = vec![AtomicWrite(vec![op(&[b"set", key, b"value"])])];
        step(&mut group, shard, Step::Run(set));
        let found = QuestionReply::Reply(Reply::bulk("value"));
        assert_eq!(get(&group, shard, key, 21), found);
        assert_eq!(get(&group, shard, key, 20), QuestionReply::Long(21));
        assert_eq!(get(&group, 1 - shard, key, 99), QuestionReply::AskAlone);
    }
    let key = keys[1].clone();
    let claim = claims(&[Op::Delete { key }], 3).remove(&1);
    step(&mut group, 1, Step::Begin(1, claim.expect("its shard")));
    assert_eq!(get(&group, 1, &keys[1], 99), QuestionReply::AskAlone);

    let (num, owners) = (2, to_runs(&[None, Some(1), Some(2)]));
    let uids = vec![(1, 1), (2, 2)];
    super::cluster::done(&mut group, &Command::Enter(Enter { num, owners, uids }));
    assert_eq!(get(&group, 0, &keys[0], 99), QuestionReply::AskAlone);
}

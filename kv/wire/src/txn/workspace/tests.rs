use super::*;
use kv_redis::Keyspace;
use kv_redis::Reply;
use kv_redis::memory::Memory;
use kv_redis::parse::{self, Clock};

fn op(line: &str) -> kv_redis::Op {
    let request = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
    let name = line.split(' ').next().unwrap();
    parse::op(name, &request, Clock { unix_ms: 0 })
        .unwrap()
        .unwrap()
}

/// A list and a sorted set with 30 000 elements each. The set's pages are not numbered in the order
/// of their elements.
fn stored() -> Memory {
    let mut db = Memory::default();
    for hundred in 0..300 {
        let numbers = (100 * hundred..100 * (hundred + 1)).map(|n| n * 7919 % 30_000);
        let scored: String = numbers.clone().map(|n| format!(" {n} member{n}")).collect();
        let elements: String = numbers.map(|n| format!(" element{n}")).collect();
        for line in [format!("zadd z{scored}"), format!("rpush l{elements}")] {
            let Ok(Reply::Integer(100..)) = op(&line).execute(&mut db) else {
                panic!("{line}");
            };
        }
    }
    db
}

/// Executes reads of one key as a coordinator does: each execution ends at the first read that
/// fails, and is repeated with the missing pages. Returns whether the work budget was enough, the
/// number of executions, and the number of pages that were sent.
fn cost(db: &mut Memory, line: &str, work: u64) -> (bool, usize, usize) {
    let ops = Vec::from_iter(line.split_terminator(';').map(op));
    let key = Bytes::from(line.split(' ').nth(1).unwrap().to_owned());
    let (Ok(Some(stat)), Ok(value)) = (db.stat(&key), db.get(&key)) else {
        panic!("{line}");
    };
    let states = vec![KeyState {
        version: 1,
        len: stat.len as u64,
        kind: stat.kind,
        value,
        ..KeyState::default()
    }];
    let claim = Claim {
        keys: [(key.clone(), true)].into(),
        ..Claim::default()
    };
    let (mut clean, mut executions, mut sent) = (Workspace::new(3), 0, 0);
    clean.work = work;
    clean.add(
        0,
        &claim,
        ShardRead {
            key_states: states,
            ..ShardRead::default()
        },
    );
    loop {
        let mut workspace = clean.clone();
        let replies = Vec::from_iter(ops.iter().map_while(|op| op.execute(&mut workspace).ok()));
        executions += 1;
        let requests = match workspace.missing_data() {
            Some(MissingData::Pages(requests)) => requests,
            Some(_) => return (false, executions, sent),
            None => {
                let expected = ops.iter().map(|op| op.execute(db).ok());
                assert!(expected.eq(replies.into_iter().map(Some)), "{line}");
                return (true, executions, sent);
            }
        };
        for (_, fetch) in requests {
            let page = |number| Some((number, db.page(&key, number).ok()??));
            let first = fetch.numbers[0] / fetch.width * fetch.width;
            let numbers = (first..first + fetch.width).chain(fetch.numbers.clone());
            let pages = Vec::from_iter(BTreeSet::from_iter(numbers).into_iter().filter_map(page));
            sent += pages.len();
            clean.supply(&fetch, pages);
        }
    }
}

#[test]
fn a_long_read_takes_few_executions_and_only_its_own_pages() {
    let db = &mut stored();
    for (line, most_executions, most_pages) in [
        ("zrange z 0 -1", 4, 1500),
        ("zrevrange z 9000 11999", 4, 150),
        ("lrange l 0 -1", 3, 900),
        ("lpos l absent", 15, 900),
        ("lpos l element0", 3, 2),
    ] {
        let (is_done, executions, pages) = cost(db, line, u64::MAX);
        assert!(
            is_done && executions <= most_executions && pages <= most_pages,
            "{line}: {executions} executions, {pages} pages"
        );
    }
    assert_eq!(cost(db, "zrange z 0 -1", 1 << 20), (false, 1, 0));
}

#[test]
fn a_loop_of_reads_takes_far_fewer_executions_than_it_has_turns() {
    let db = &mut stored();
    for read in ["lrange l", "zrange z"] {
        let turns = (0..100).map(|n| format!("{read} {} {};", 300 * n, 300 * n + 299));
        let (is_done, executions, _) = cost(db, &String::from_iter(turns), u64::MAX);
        assert!(
            is_done && executions <= 50,
            "{read}: {executions} executions"
        );
    }
}

/// A group of level 3 keeps no trace of deleting an absent key, so a `WATCH` would not notice.
#[test]
fn a_key_that_one_write_creates_is_stored_although_the_next_deletes_it() {
    let (key, mut workspace) = (Bytes::from("k"), Workspace::new(3));
    let claim = Claim {
        keys: [(key.clone(), true)].into(),
        ..Claim::default()
    };
    let shard_read = ShardRead {
        key_states: vec![KeyState {
            version: crate::txn::ABSENT,
            ..KeyState::default()
        }],
        ..ShardRead::default()
    };
    workspace.add(0, &claim, shard_read);
    for line in ["set k v", "del k"] {
        assert!(op(line).execute(&mut workspace).is_ok());
        workspace.end_write([&key].into_iter()).unwrap();
    }
    let changes = [
        crate::txn::Change::Set("v".into(), None),
        crate::txn::Change::Delete,
    ];
    assert_eq!(
        workspace.into_parts()[&0].changes[..],
        changes.map(|change| (key.clone(), change))
    );
}

#[test]
fn an_undone_write_takes_only_its_own_additions_out_of_the_parts() {
    let (keys, mut workspace) = (["a", "b", "c", "d"].map(Bytes::from), Workspace::new(3));
    for (shard, keys) in (0..).zip(keys.chunks(2)) {
        let claim = Claim {
            keys: [(keys[0].clone(), true), (keys[1].clone(), true)].into(),
            ..Claim::default()
        };
        let absent = KeyState {
            version: crate::txn::ABSENT,
            ..KeyState::default()
        };
        let shard_read = ShardRead {
            key_states: vec![absent; 2],
            ..ShardRead::default()
        };
        workspace.add(shard, &claim, shard_read);
    }
    workspace.run_write(&[Op::Redis(op("set a kept"))]);
    let before = workspace.parts().clone();
    assert_eq!(before[&0].changes.len(), 1);
    workspace.begin_write();
    // The write returns to each part after it has added to the other.
    for (shard, name) in [(0, "b"), (1, "c"), (0, "a"), (1, "d")] {
        let key = Bytes::from(name);
        workspace.run_one(&Op::Redis(op(&format!("set {name} undone"))));
        workspace.end_write([&key].into_iter()).unwrap();
        let note = kv_redis::channels::Note::Happened(Classes::default(), "set".into(), key);
        workspace.add_note(shard, note);
    }
    workspace.undo_write();
    assert_eq!(workspace.into_parts(), before);
}

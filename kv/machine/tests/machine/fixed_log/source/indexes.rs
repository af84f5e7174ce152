//! Logs the life of indexes: their backfill, the entries of keys that change, a flush, a move and
//! their end.

use super::moves::{self, Way};
use super::recorder::{Recorder, claim};
use super::requests::words;
use bytes::Bytes;
use kv_machine::command::Command;
use kv_machine::index::{Step, Update};
use kv_machine::index_query::{Chores, IndexQuery, Job};
use kv_machine::query::Query;
use kv_redis::level::NEWEST;
use kv_search::Definition;
use kv_wire::step;
use kv_wire::txn::Notice;

const ON_HASHES: &str = "prefix 2 {b}doc {c}doc schema title text sortable genre tag indexmissing \
    indexempty year numeric v vector flat 6 type float32 dim 2 distance_metric l2";
const ON_JSON: &str = "on json stopwords 1 of schema $.title as title text nostem weight 2 \
    $.tags[*] as tag tag casesensitive $.years[*] as year numeric";

pub fn record(log: &mut Recorder) {
    let (old, new) = (23, 24);
    for group in [new, old] {
        log.start(group, NEWEST, &[old, old, new]);
    }
    documents(log, 1);
    log.redis(0, "mset 1100@{b}other#,v");
    let definitions = [ON_HASHES, ON_JSON, "schema title text"].map(definition);
    log.log(Command::Index(Step::Install("no definition".into())));
    for encoded in &definitions {
        log.twice(Command::Index(Step::Install(encoded.clone())));
    }
    catch_up(log);
    changes(log);

    log.step(0, None, step::Step::Flush([1].into(), None));
    moves::sweep(log);
    documents(log, 2);
    moves::hand_over(log, 2, [new, old, new], Way::CopyPasses);
    log.log(Command::Index(Step::Install(definitions[0].clone())));
    catch_up(log);
    for encoded in &definitions {
        log.twice(Command::Index(Step::Drop(Definition::id(encoded))));
        log.redis(0, "hset {b}doc1 title dropped");
        catch_up(log);
    }
}

fn definition(arguments: &str) -> Bytes {
    let parsed = Definition::parse(&words(arguments));
    parsed.expect(arguments).to_bytes()
}

/// Writes documents of both kinds to shards 0 and 1. Some are faulty, and some have long entries.
fn documents(log: &mut Recorder, n: u32) {
    for (shard, tag) in [(0, "{b}"), (1, "{c}")] {
        for request in [
            "hset KEY title Running-dogs-of-Straße genre a%B year 1974 v abcdefgh",
            "hset KEY-bare genre x^0 other 1",
            "hset KEY-faulty year never",
            "hset KEY-long title ab-cd-^9000 genre x^300",
            r#"json.set KEY-json $ {"title":"Skies-of-blue"%"tags":["a"%"B"]%"years":[-1.5%2e3]}"#,
            r#"json.set KEY-wide $ {"years":[]}; json.arrappend KEY-wide $.years 300@#"#,
            r#"json.set KEY-wrong $ {"title":{}}"#,
        ] {
            log.redis(shard, &request.replace("KEY", &format!("{tag}doc{n}")));
        }
    }
}

fn changes(log: &mut Recorder) {
    log.redis(0, "hset {b}doc1 year 1975");
    let late = Vec::from_iter(chores(log).jobs.into_iter().map(update));
    log.redis(0, "hset {b}doc1 year 1976");
    log.log(Command::Index(Step::Update(late)));
    for request in [
        "hset {b}doc1-long title short; hset {b}doc1-faulty year 1; del {b}doc1-bare",
        "rename {b}doc1-json {b}doc1-faulty; copy {b}doc1 {b}doc3; move {b}doc1-wide 3",
        "set {b}doc1-wrong text; pexpire {b}doc3 50; hpexpire {b}doc1 50 fields 1 genre",
    ] {
        log.redis(0, request);
        catch_up(log);
    }
    log.elapsed_ms += 100;
    log.propose(Command::Expire { shard: 0 });
    let (id, _) = log.lock(0, step::Step::Begin(1, claim("del {b}doc1")));
    catch_up(log);
    log.notice(0, id, Notice::Abort);
}

fn chores(log: &mut Recorder) -> Box<Chores> {
    log.ask_typed(&Query::Index(IndexQuery::Chores(None).into()))
}

fn update(job: Job) -> Update {
    let source = job.source;
    Update {
        key: job.key,
        version: job.version,
        entry: source.map(|(id, definition, document)| (id, definition.entry(&document))),
    }
}

/// Logs what a leader's indexer proposes, until nothing is left to do.
fn catch_up(log: &mut Recorder) {
    loop {
        let Chores { jobs, proceeds, .. } = *chores(log);
        let step = match (jobs.is_empty(), proceeds) {
            (false, _) => Step::Update(jobs.into_iter().map(update).collect()),
            (true, true) => Step::Proceed,
            (true, false) => return,
        };
        log.log(Command::Index(step));
    }
}

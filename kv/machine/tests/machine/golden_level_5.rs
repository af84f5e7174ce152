//! The bytes of the messages that release 0.5.0 adds. Lines are added here, and never changed.

use super::golden_feeds::has;
use kv_machine::archive::{Again, Compared, Edit, Edits, Spot, Wanted, Within};
use kv_machine::wire::backups::{Request, Response};
use kv_search::messages::{
    Answer, Command, Counts, Hit, IndexReply, IndexRequest, PassResult, ResultVersion, SearchPass,
    Status, Summary, Task,
};
use kv_wire::lock_queue::{QueueRequest, QueueStatus, Ticket};
use kv_wire::step::StepReply;
use kv_wire::txn::Call;
use kv_wire::txn_batch::{EncodedJob, JobsReport, JobsRequest};
use raft::session::Seq;

#[test]
fn golden_lock_queues() {
    let queue = QueueRequest {
        keys: vec!["k".into()],
        ticket: Ticket { time: 2, name: 3 },
        is_in_order: true,
        is_patient: false,
    };
    has(Call::Queue(queue), "0b01016b02030100");
    let queue_status = QueueStatus {
        is_turn: true,
        highest_ticket_time: 2,
        lasting_keys: vec!["k".into()],
        lowest_holder_primary: Some(3),
        is_overtaken: false,
    };
    has(
        StepReply::QueueStatus(queue_status.into()),
        "12010201016b010300",
    );
}

#[test]
fn golden_jobs() {
    let jobs = JobsRequest {
        seq: Seq {
            session: 4,
            seq: 3,
            acked: 2,
        },
        jobs: vec![EncodedJob {
            program: "p".into(),
            follows: true,
        }],
        locks: false,
    };
    has(Call::Jobs(jobs.into()), "0c0403020101700100");
    has(
        StepReply::Report(JobsReport::default().into()),
        "1100000000",
    );
}

fn counts() -> Counts {
    Counts {
        documents: 2,
        words: 3,
        with_word: vec![4],
    }
}

const EDITION: ResultVersion = ResultVersion {
    written: 5,
    expired: 6,
};

#[test]
fn golden_questions_of_searches() {
    has(Call::Search("q".into()), "0d0171");
    let search_pass = SearchPass {
        id: 7,
        command: Command::Aggregate,
        args: vec!["a".into()],
        counts: counts(),
        known_versions: vec![EDITION],
        applies_expiry: true,
        holds_writers: false,
        keys_to_load: vec!["l".into()],
    };
    let ask = |task| IndexRequest {
        definition: "d".into(),
        task,
    };
    has(ask(Task::Status), "016400");
    has(ask(Task::Count(vec!["w".into()])), "016401010177");
    has(
        ask(Task::Pass(search_pass.into())),
        "016402070101016102030104010506010001016c",
    );
    has(ask(Task::End(7)), "01640307");
}

#[test]
fn golden_answers_to_searches() {
    let status = Status {
        shards: 2,
        complete: 1,
        progress: 1.5,
        documents: 3,
        failures: 4,
        last_failure: Some(("k".into(), "why".into())),
        postings: 5,
        bytes: 6,
        due: 7,
        obstacle: Some("o".into()),
    };
    let mut hit = Hit::default();
    (hit.key, hit.version) = ("k".into(), 8);
    let seen = PassResult {
        version: EDITION,
        summary: Some(Summary {
            total: 7,
            hits: vec![hit],
        }),
        is_settled: true,
        loaded: vec![("l".into(), 9, Default::default())],
    };
    let answer = |reply| Answer {
        shards: vec![9],
        reply,
    };
    has(
        answer(IndexReply::Status(status)),
        "0109000201000000000000f83f030401016b0377687905060701016f",
    );
    has(answer(IndexReply::Counts(counts())), "01090102030104");
    has(answer(IndexReply::Working), "010902");
    has(
        answer(IndexReply::Pass(seen)),
        "0109030506010701016b08000000000000000000000101016c0900",
    );
    has(answer(IndexReply::Refused("no".into())), "010904026e6f");
    has(answer(IndexReply::Ended), "010905");
}

#[test]
fn golden_edits_of_archives() {
    let spot = |within| Some(Spot("k".into(), within));
    let wanted = Wanted {
        state: (2, 3),
        since: Some((4, 5)),
        shard: 6,
        after: spot(Within::Page(7)),
        again: vec![
            ("a".into(), Again::Whole),
            ("b".into(), Again::Pages(vec![8])),
        ],
    };
    has(
        Request::Edits(wanted.into()),
        "0502030104050601016b0107020161000162010108",
    );
    let edits = Edits {
        edits: vec![
            Edit::Drop("k".into()),
            Edit::page("k".into(), 2, None),
            Edit::page("k".into(), 3, Some("p".into())),
        ],
        next: spot(Within::End),
    };
    has(
        Response::Compared(Compared::Edits(edits)),
        "09000300016b01016b0202016b00000203017001016b02",
    );
    has(Response::Compared(Compared::Flushed), "0901");
    has(Response::Compared(Compared::Moved), "0902");
}

//! Answers the [questions](kv_wire::question) of a server with one query.

use super::KvService;
use crate::server::served::Served;
use bytes::Bytes;
use kv_machine::query::{Answer, Asked, Programs, Query};
use kv_redis::{Deadline, Now};
use kv_wire::api::Response;
use kv_wire::program::EncodedProgram;
use kv_wire::question::{MAX_QUESTIONS, Question, QuestionReply, Questions};
use kv_wire::step::StepReply;
use raft::measure::{Kind, Operation, Stopwatch};
use std::sync::Arc;
use std::time::Duration;
use world::clock::unix_ms;
use world::codec::try_decode;

/// Runs the programs of other servers.
pub(crate) trait Runner: Send + Sync {
    /// Decodes the first programs. `None`: not even one, because it lacks the source.
    fn prepare(&self, programs: &[Bytes]) -> Option<Programs>;

    /// Decodes one program as a job for a transaction batch. `None` if this server lacks its
    /// source.
    fn job(&self, program: &Bytes) -> Option<Arc<dyn kv_engine::Job>>;
}

/// Whether a query has programs and nothing else. A leader runs those before it asks a quorum.
pub(super) fn has_only_programs(query: &Query) -> bool {
    matches!(query, Query::Each(asked) if asked.programs.len() == asked.questions.questions.len())
}

/// Whether a query may be answered by a lease, because a stale answer would only be a stale reply
/// to a client. The servers and `kvctl` act on the answers to other queries.
pub(super) fn may_lease(query: &Query) -> bool {
    let only_reads =
        |program: &Bytes| try_decode::<EncodedProgram<'_>>(program).is_ok_and(|it| it.only_reads());
    let is_for_a_client = |question: &Question| match question {
        Question::Read(..) => true,
        // On a stale state a write may seem needless, and be acknowledged without an entry.
        Question::Programs(programs) => programs.iter().all(only_reads),
        // A pop, a transaction, or the writes of a script that lists keys may depend on these.
        Question::Probe(..) | Question::ReadKeys(..) | Question::Scan(..) => false,
        // A stale state of one group would make a snapshot show half of a transaction.
        Question::VersionedRead(..) | Question::Versions(_) => false,
    };
    matches!(query, Query::Each(asked) if asked.questions.questions.iter().all(is_for_a_client))
}

/// Whether an answer to programs could show a client the state of a deposed leader. Outcomes with
/// effects cannot: they count only if an entry finds all that the programs have read unchanged. And
/// a program that was not executed is only sent again.
pub(super) fn needs_quorum(answer: &Answer) -> bool {
    let is_final = |reply: &QuestionReply| match reply {
        // The entry does not validate the time from which a script has computed a date. A deposed
        // leader whose clocks have stood still would make a field expire early.
        QuestionReply::Computed(_, Some(effects)) => {
            effects.parts.values().any(|part| part.is_dated())
        }
        QuestionReply::Stopped(_) | QuestionReply::NoSource | QuestionReply::AskAlone => false,
        _ => true,
    };
    match answer {
        Answer::Each(all) => all.iter().any(|(_, reply)| is_final(reply)),
        _ => true,
    }
}

impl KvService {
    /// The answers of this member, whether it leads or not.
    pub(crate) async fn answer_here(&self, questions: Questions, deadline: Duration) -> Response {
        let operation = Operation::begin(self.replica.measures(), None, Kind::Read, None);
        let served = self
            .answer_each(questions.into(), deadline, operation.watch())
            .await;
        operation.end(served.outcome());
        served.into_response()
    }

    pub(super) async fn answer_each(
        &self,
        questions: Arc<Questions>,
        deadline: Duration,
        watch: &Stopwatch,
    ) -> Served {
        if questions.questions.len() > MAX_QUESTIONS {
            return self.too_large(format!("more than {MAX_QUESTIONS} questions"));
        }
        let prepare = |question: &Question| match question {
            Question::Programs(programs) => Some(self.runner.prepare(programs)),
            Question::Read(..)
            | Question::VersionedRead(..)
            | Question::Versions(_)
            | Question::Probe(..)
            | Question::ReadKeys(..)
            | Question::Scan(..) => None,
        };
        let programs: Vec<_> = questions.questions.iter().filter_map(prepare).collect();
        let now = (!programs.is_empty()).then(|| self.now()).flatten();
        let asked = Asked {
            questions,
            programs,
            now,
        };
        let (answers, charge) = match self.read(Query::Each(asked.into()), deadline, watch).await {
            Ok((Answer::Each(answers), charge)) => (answers, charge),
            other => return Served::of_read(other),
        };
        // See `read_keys`, which a read whose key may have expired goes on to.
        let log_ms = self.replica.log_time();
        let has_come = |at: Deadline| match log_ms {
            Some(log_ms) => self.has_come(at, log_ms),
            None => at.unix_ms.is_some_and(|date| date as i64 <= unix_ms()),
        };
        let judge = |(until, answered): (Option<Deadline>, _)| match until.is_some_and(has_come) {
            true => QuestionReply::AskAlone,
            false => answered,
        };
        let answers = StepReply::Answered(answers.into_iter().map(judge).collect());
        Served::Read(Response::StepReply(answers), charge)
    }

    /// The time of a command that is proposed now.
    fn now(&self) -> Option<Now> {
        let (log_ms, unix_ms) = (self.replica.log_time()?, self.replica.time_of_day()?);
        Some(Now { log_ms, unix_ms })
    }
}

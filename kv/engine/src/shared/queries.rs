//! Batches the reads of all connections for one group into one query, and their scripts into
//! others: a follower can answer reads, but only the leader executes scripts.
//!
//! A *question* is one read, scan or *probe* (an `EXISTS` that waits for no lock), or the scripts
//! of one caller, or asks for the versions of keys. It joins only a request that has not left yet.
//! So the quorum round that confirms the answer begins after the question has arrived, which keeps
//! reads linearizable. A question that gets no answer is retried by its *owner*, the caller that
//! has asked it.

use super::forecast::{Forecast, ScriptId};
use super::{Recipient, ShardAddress};
use crate::batcher::{BatchSender, Batcher};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::local::OwnGroup;
use crate::overload;
use bytes::Bytes;
use ctrler_client::config::ShardId;
use kv_redis::Read;
use kv_thresholds::Threshold;
use kv_wire::api::Response;
use kv_wire::question::{MAX_QUESTIONS, Question, QuestionReply, Questions};
use kv_wire::step::StepReply;
use kv_wire::txn::Call;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::oneshot;
use world::admission::{Refusal, Request, Work};
use world::clock::now;

/// A shared query has the timeout of a command divided by this. The rest is for retrying alone.
const TIME_DIVISOR: u32 = 4;

/// The answers to the first of a caller's questions, or admission control's refusal of all.
pub(crate) type Answers = Result<Vec<QuestionReply>, Failure>;

/// The questions of one caller, while they wait for a query.
struct Item {
    questions: Vec<Question>,
    /// The shard of one of the questions.
    shard: ShardId,
    /// The first script, if the questions are scripts.
    script: Option<ScriptId>,
    done: oneshot::Sender<Answers>,
}

/// What the questions of one query have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    to: Recipient,
    kind: Kind,
}

/// Each kind of question has queries of its own, so that it waits for nothing that another needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// Reads, scans and probes, which need no leader.
    Reads,
    /// Scripts that are expected to have no effects, and so to need a quorum round.
    ReadingScripts,
    /// Scripts whose effects are expected to be validated by an entry, in place of that round.
    WritingScripts,
}

struct Sender {
    own_group: Option<Arc<dyn OwnGroup>>,
    /// The cluster, with the timeout of a command divided by [`TIME_DIVISOR`].
    cluster: Cluster,
    forecast: Forecast,
}

/// The queues of questions, one for each [`Destination`]. Clones share them.
#[derive(Clone)]
pub(crate) struct Queries(Arc<Batcher<Sender>>);

impl Queries {
    /// The timeout of `cluster` must be the timeout of a command.
    pub(crate) fn new(own_group: Option<Arc<dyn OwnGroup>>, cluster: &Cluster) -> Queries {
        let cluster = cluster.with_timeout(cluster.timeout() / TIME_DIVISOR);
        Queries(Batcher::new(Sender {
            own_group,
            cluster,
            forecast: Forecast::default(),
        }))
    }

    /// Returns the answers to the first questions, in their order. The list is empty if the query
    /// ended before it came to them. If the query fails, the only answer is
    /// [`QuestionReply::AskAlone`].
    pub(crate) async fn ask(&self, address: ShardAddress, questions: Vec<Question>) -> Answers {
        let answers = self.add(address, questions).await;
        answers.unwrap_or_else(|_| Ok(vec![QuestionReply::AskAlone]))
    }

    /// Queues questions for the next query, and returns the receiver of their answers. If the query
    /// fails, the channel is closed without a message.
    pub(crate) fn add(
        &self,
        address: ShardAddress,
        questions: Vec<Question>,
    ) -> oneshot::Receiver<Answers> {
        let (done, receiver) = oneshot::channel();
        let ShardAddress { to, shard } = address;
        let script = questions.first().and_then(ScriptId::of);
        let kind = match script {
            None => Kind::Reads,
            Some(script) if self.0.sender().forecast.expects_effects(script) => {
                Kind::WritingScripts
            }
            Some(_) => Kind::ReadingScripts,
        };
        let item = Item {
            questions,
            shard,
            script,
            done,
        };
        self.0.add(Destination { to, kind }, item);
        receiver
    }

    /// Asks one question, and repeats it while queries end before they come to it.
    pub(crate) async fn ask_one(
        &self,
        address: ShardAddress,
        question: Question,
    ) -> Result<QuestionReply, Failure> {
        // The first question of a request is always answered, so this ends.
        for _ in 0..MAX_QUESTIONS {
            if let Some(answer) = self.ask(address, vec![question.clone()]).await?.pop() {
                return Ok(answer);
            }
        }
        Ok(QuestionReply::AskAlone)
    }
}

/// Makes a request of questions, with the usual limit on the length of a reply.
pub(crate) fn request(questions: Vec<Question>) -> Questions {
    let limit = Threshold::LongReply.get() as u64;
    Questions { questions, limit }
}

/// The approximate size of a question.
fn bytes(question: &Question) -> usize {
    match question {
        Question::Read(_, read @ Read::Words(_))
        | Question::VersionedRead(_, read @ Read::Words(_)) => {
            kv_redis::Op::Read(read.clone()).bytes()
        }
        Question::Read(..) | Question::VersionedRead(..) | Question::Versions(_) => {
            question.keys().map(Bytes::len).sum()
        }
        Question::Probe(_, key) => key.len(),
        Question::Scan(..) => 0,
        Question::ReadKeys(_, claim, _) => claim.keys.keys().map(Bytes::len).sum(),
        Question::Programs(programs) => programs.iter().map(Bytes::len).sum(),
    }
}

impl BatchSender for Sender {
    type Destination = Destination;
    type Item = Item;

    fn fit(&self, _: Destination, items: &VecDeque<Item>) -> usize {
        let (mut count, mut size) = (0, 0);
        let fits = |item: &&Item| {
            for question in &item.questions {
                // A read of several keys costs a query as much as single reads of them would.
                count += question.keys().count().max(1);
                size += bytes(question);
            }
            count <= MAX_QUESTIONS && size <= Threshold::SharedRunBytes.get()
        };
        items.iter().take_while(fits).count()
    }

    fn overlaps(&self) -> bool {
        self.cluster.has_zone()
    }

    async fn send(&self, Destination { to, .. }: Destination, items: Vec<Item>) {
        if items.len() > 1 {
            world::mark!("read: several connections share a query");
        }
        let count = items.iter().map(|item| item.questions.len()).sum();
        let (class, timeout) = (to.class(Work::Reads), self.cluster.timeout() * TIME_DIVISOR);
        let weight = |question: &Question| match question {
            Question::Programs(scripts) => scripts.len() * overload::script_weight(),
            _ => 1,
        };
        let admission = Request {
            weight: (items.iter().flat_map(|item| &item.questions).map(weight)).sum(),
            ..overload::request(class, count, timeout, now() + timeout / 2)
        };
        let permit = match self.cluster.gate().enter(admission).await {
            Ok(permit) => permit,
            // The queries ahead have had no answer. Dropping the items makes their owners retry
            // alone.
            Err(Refusal::Stalled) => return,
            Err(refusal) => {
                let tell = |item: Item| drop(item.done.send(Err(refusal.into())));
                return items.into_iter().for_each(tell);
            }
        };
        // The questions are concatenated. Each owner keeps its count, to find its answers.
        let (shard, mut questions) = (items[0].shard, Vec::with_capacity(count));
        let take = |mut item: Item| {
            let count = item.questions.len();
            questions.append(&mut item.questions);
            (count, item.script, item.done)
        };
        let owners: Vec<_> = items.into_iter().map(take).collect();
        let answer = match to {
            Recipient::Here => {
                let own_group = self
                    .own_group
                    .as_ref()
                    .expect("only a server has a cluster port");
                match own_group
                    .answer(request(questions), self.cluster.timeout())
                    .await
                {
                    Response::StepReply(reply) => Some(reply),
                    _ => None,
                }
            }
            Recipient::Group(_) => {
                let call = Call::Questions(request(questions).into());
                self.cluster.call(shard, call).await.ok()
            }
        };
        // After any other answer the owners are dropped, and retry alone.
        if let Some(StepReply::Answered(answers)) = answer {
            permit.finish(admission.weight * answers.len() / count.max(1));
            let mut answers = answers.into_iter();
            for (count, script, done) in owners {
                let own: Vec<_> = answers.by_ref().take(count).collect();
                if let Some((script, reply)) = script.zip(own.first()) {
                    self.forecast.record(script, reply);
                }
                let _ = done.send(Ok(own));
            }
        }
    }
}

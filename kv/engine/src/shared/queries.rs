//! The reads and scripts of all connections for one group share a query.
//!
//! A question joins only a request that has not left yet, so its quorum round begins after it came.

use super::Recipient;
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

/// A shared query has the time of a command divided by this. The rest is for asking alone.
const PART: u32 = 4;

/// The answers to the first questions, or the refusal of all.
pub(crate) type Answers = Result<Vec<QuestionReply>, Failure>;

struct Item {
    questions: Vec<Question>,
    /// One of its shards.
    shard: ShardId,
    done: oneshot::Sender<Answers>,
}

struct Sender {
    own: Option<Arc<dyn OwnGroup>>,
    /// With its [`PART`] of a command's time.
    cluster: Cluster,
}

#[derive(Clone)]
pub(crate) struct Queries(Arc<Batcher<Sender>>);

impl Queries {
    /// The timeout of `cluster` is that of a command.
    pub(crate) fn new(own: Option<Arc<dyn OwnGroup>>, cluster: &Cluster) -> Queries {
        let cluster = cluster.with_timeout(cluster.timeout() / PART);
        Queries(Batcher::new(Sender { own, cluster }))
    }

    /// The answers to the first questions, in their order. None: there was no room for them.
    pub(crate) async fn ask(&self, to: (Recipient, ShardId), questions: Vec<Question>) -> Answers {
        let answered = self.add(to, questions).await;
        answered.unwrap_or_else(|_| Ok(vec![QuestionReply::Open]))
    }

    /// The same without a future. If the query fails, no answers come.
    pub(crate) fn add(
        &self,
        (to, shard): (Recipient, ShardId),
        questions: Vec<Question>,
    ) -> oneshot::Receiver<Answers> {
        let (done, answered) = oneshot::channel();
        let item = Item {
            questions,
            shard,
            done,
        };
        self.0.add(to, item);
        answered
    }

    /// The answer to one question.
    pub(crate) async fn ask_one(
        &self,
        to: (Recipient, ShardId),
        question: Question,
    ) -> Result<QuestionReply, Failure> {
        // The first of a request is always answered, so this ends.
        for _ in 0..MAX_QUESTIONS {
            if let Some(answered) = self.ask(to, vec![question.clone()]).await?.pop() {
                return Ok(answered);
            }
        }
        Ok(QuestionReply::Open)
    }
}

/// The request that has these questions.
pub(crate) fn request(all: Vec<Question>) -> Questions {
    let limit = Threshold::LongReply.get() as u64;
    Questions { all, limit }
}

fn bytes(question: &Question) -> usize {
    match question {
        Question::Read(_, Read::Get(key)) => key.len(),
        Question::Read(_, read) => kv_redis::Op::Read(read.clone()).bytes(),
        Question::Probe(_, key) => key.len(),
        Question::Scan(..) => 0,
        Question::Look(_, claim, _) => claim.keys.keys().map(Bytes::len).sum(),
        Question::Programs(all) => all.iter().map(Bytes::len).sum(),
    }
}

impl BatchSender for Sender {
    type Destination = Recipient;
    type Item = Item;

    fn fit(&self, _: Recipient, items: &VecDeque<Item>) -> usize {
        let (mut count, mut size) = (0, 0);
        let fits = |item: &&Item| {
            count += item.questions.len();
            size += item.questions.iter().map(bytes).sum::<usize>();
            count <= MAX_QUESTIONS && size <= Threshold::SharedRunBytes.get()
        };
        items.iter().take_while(fits).count()
    }

    async fn send(&self, to: Recipient, items: Vec<Item>) {
        if items.len() > 1 {
            world::mark!("read: several connections share a query");
        }
        let count = items.iter().map(|item| item.questions.len()).sum();
        let (class, timeout) = (to.class(Work::Reads), self.cluster.timeout() * PART);
        let weight = |question: &Question| match question {
            Question::Programs(scripts) => scripts.len() * overload::script_weight(),
            _ => 1,
        };
        let asked = Request {
            weight: (items.iter().flat_map(|item| &item.questions).map(weight)).sum(),
            ..overload::request(class, count, timeout, now() + timeout / 2)
        };
        let permit = match self.cluster.gate().enter(asked).await {
            Ok(permit) => permit,
            Err(Refusal::Stalled) => return,
            Err(refusal) => {
                let tell = |item: Item| drop(item.done.send(Err(refusal.into())));
                return items.into_iter().for_each(tell);
            }
        };
        let (shard, mut all) = (items[0].shard, Vec::with_capacity(count));
        let take = |mut item: Item| {
            let count = item.questions.len();
            all.append(&mut item.questions);
            (count, item.done)
        };
        let owners: Vec<_> = items.into_iter().map(take).collect();
        let answer = match to {
            Recipient::Here => {
                let own = self.own.as_ref().expect("only a server has a cluster port");
                match own.answer(request(all), self.cluster.timeout()).await {
                    Response::StepReply(stepped) => Some(stepped),
                    _ => None,
                }
            }
            Recipient::Group(_) => {
                let call = Call::Questions(request(all).into());
                self.cluster.call(shard, call).await.ok()
            }
        };
        // Those who are not told ask alone.
        if let Some(StepReply::Answered(answers)) = answer {
            permit.finish(asked.weight * answers.len() / count.max(1));
            let mut answers = answers.into_iter();
            for (count, done) in owners {
                let _ = done.send(Ok(answers.by_ref().take(count).collect()));
            }
        }
    }
}

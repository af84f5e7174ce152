//! What a stream carries: the operations of writes, or steps.

use crate::answer::Answer;
use crate::api::{Op, Outcome, Request};
use crate::limits::size;
use crate::step::{Step, Stepped};
use ctrler_client::config::ShardId;
use raft_api::Seq;
use std::sync::Arc;

/// The content of a numbered request. The default one is a filler, which does nothing.
pub trait Payload: Default + Send + Sync + 'static {
    /// What it results in.
    type Done: Send;

    /// Whether it is a filler.
    fn is_empty(&self) -> bool;
    /// Bytes of its keys and values.
    fn bytes(&self) -> usize;
    /// Whether it may make the stored data grow.
    fn stores(&self) -> bool;
    /// The request that carries it.
    fn request(self: Arc<Self>, shard: ShardId, seq: Seq) -> Request;
    /// The result in an answer. The error is any other answer.
    fn done(answer: Answer) -> Result<Self::Done, Answer>;
    /// Whether a result is that of a filler.
    fn did_nothing(done: &Self::Done) -> bool;
}

impl Payload for Vec<Op> {
    type Done = Vec<Outcome>;

    fn is_empty(&self) -> bool {
        self[..].is_empty()
    }

    fn bytes(&self) -> usize {
        size(self)
    }

    fn stores(&self) -> bool {
        self.iter().any(Op::stores)
    }

    fn request(self: Arc<Self>, shard: ShardId, seq: Seq) -> Request {
        let ops = self.to_vec();
        Request::Write { shard, seq, ops }
    }

    fn done(answer: Answer) -> Result<Vec<Outcome>, Answer> {
        match answer {
            Answer::Written(outcomes) => Ok(outcomes),
            other => Err(other),
        }
    }

    fn did_nothing(outcomes: &Vec<Outcome>) -> bool {
        outcomes.is_empty()
    }
}

impl Payload for Step {
    type Done = Stepped;

    fn is_empty(&self) -> bool {
        *self == Step::Nothing
    }

    fn bytes(&self) -> usize {
        Step::bytes(self)
    }

    fn stores(&self) -> bool {
        Step::stores(self)
    }

    fn request(self: Arc<Self>, shard: ShardId, seq: Seq) -> Request {
        // A group of level 2 refuses every step. Its session goes on if it takes the filler.
        if self.is_empty() {
            let ops = Vec::new();
            return Request::Write { shard, seq, ops };
        }
        let step = self;
        Request::Step { shard, seq, step }
    }

    fn done(answer: Answer) -> Result<Stepped, Answer> {
        match answer {
            Answer::Stepped(stepped) => Ok(stepped),
            Answer::Written(outcomes) if outcomes.is_empty() => Ok(Stepped::Nothing),
            other => Err(other),
        }
    }

    fn did_nothing(stepped: &Stepped) -> bool {
        *stepped == Stepped::Nothing
    }
}

//! Predicts whether scripts will have effects, from their last execution at a leader.
//!
//! A leader answers a query without a quorum round if all its scripts have effects. A single script
//! that only reads makes all wait for the round. So the two kinds go in separate queries. A wrong
//! prediction costs that round, and changes no result.

use kv_wire::program::FirstScript;
use kv_wire::question::{Question, QuestionReply};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The number of predictions. Scripts with equal ids share one.
const SCRIPTS: usize = 4096;

/// Stands for the code of a script or a function.
#[derive(Clone, Copy)]
pub(super) struct ScriptId(usize);

impl ScriptId {
    /// The id of the first program of a question. `None`: the question has no programs. Programs
    /// that begin with another command than a script share an id.
    pub(super) fn of(question: &Question) -> Option<ScriptId> {
        let Question::Programs(programs) = question else {
            return None;
        };
        let first = programs.first().and_then(|first| FirstScript::of(first));
        let hash = first.map_or(0, |script| {
            let function = script.function.unwrap_or_default();
            xxh3_64_with_seed(function.as_bytes(), xxh3_64(script.digest.as_bytes()))
        });
        Some(ScriptId(hash as usize % SCRIPTS))
    }
}

/// For each [`ScriptId`], whether its last execution had effects. An unknown script counts as one
/// without, so that it delays no other.
pub(super) struct Forecast(Box<[AtomicBool]>);

impl Default for Forecast {
    fn default() -> Forecast {
        Forecast((0..SCRIPTS).map(|_| AtomicBool::new(false)).collect())
    }
}

impl Forecast {
    pub(super) fn expects_effects(&self, script: ScriptId) -> bool {
        self.0[script.0].load(Relaxed)
    }

    /// Learns from the leader's reply to the question that had this id.
    pub(super) fn record(&self, script: ScriptId, reply: &QuestionReply) {
        if let QuestionReply::Computed(_, effects) = reply {
            self.0[script.0].store(effects.is_some(), Relaxed);
        }
    }
}

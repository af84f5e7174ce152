//! Times the stages of one request, as it passes from task to task.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use world::clock::{Instant, now};

/// A part of the time of a request. Each begins where the one before ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Of a write: until it is in the leader's log in memory.
    Queue,
    /// Until the leader has synced it, or until it is committed if the followers are faster.
    Sync,
    /// Until a majority has synced it.
    Replicate,
    /// Of a read: until a majority has confirmed the leader.
    Confirm,
    /// Until the state machine has answered.
    Apply,
}

impl Stage {
    /// The stages of a write.
    pub const OF_WRITE: [Stage; 4] = [Stage::Queue, Stage::Sync, Stage::Replicate, Stage::Apply];
    /// The stages of a read.
    pub const OF_READ: [Stage; 2] = [Stage::Confirm, Stage::Apply];

    /// Its name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Queue => "queue",
            Stage::Sync => "sync",
            Stage::Replicate => "replicate",
            Stage::Confirm => "confirm",
            Stage::Apply => "apply",
        }
    }
}

/// When a request began, and when its stages ended. Clones share that. The default one does not
/// run, and costs nothing.
#[derive(Clone, Default)]
pub struct Stopwatch(Option<Arc<Marks>>);

struct Marks {
    began: Instant,
    /// By stage: one more than the microseconds from `began` to its end; 0 while it lasts.
    ends: [AtomicU64; Stage::Apply as usize + 1],
}

impl Stopwatch {
    pub(super) fn start() -> Stopwatch {
        Stopwatch(Some(Arc::new(Marks {
            began: now(),
            ends: Default::default(),
        })))
    }

    /// Ends a stage. Returns false, and changes nothing, if it has ended before.
    pub(crate) fn end(&self, stage: Stage, at: Instant) -> bool {
        let Some(marks) = &self.0 else {
            return false;
        };
        let end = &marks.ends[stage as usize];
        let lasts = end.load(Ordering::Relaxed) == 0;
        if lasts {
            let micros = at.saturating_duration_since(marks.began).as_micros();
            end.store(micros as u64 + 1, Ordering::Relaxed);
        }
        lasts
    }

    /// Whether it runs.
    pub(crate) fn runs(&self) -> bool {
        self.0.is_some()
    }

    /// The time from its start to `at`, if it runs.
    pub(super) fn elapsed(&self, at: Instant) -> Option<Duration> {
        Some(at.saturating_duration_since(self.0.as_ref()?.began))
    }

    /// Divides `total` among these stages. The first one that has not ended takes what is left.
    pub(super) fn stages(
        &self,
        stages: &[Stage],
        total: Duration,
    ) -> impl Iterator<Item = (Stage, Duration)> {
        let mut begin = Duration::ZERO;
        stages.iter().map(move |stage| {
            let marked = |marks: &Arc<Marks>| marks.ends[*stage as usize].load(Ordering::Relaxed);
            let micros = self.0.as_ref().and_then(|m| marked(m).checked_sub(1));
            let end = micros.map_or(total, Duration::from_micros);
            let end = end.clamp(begin, total);
            (*stage, end - std::mem::replace(&mut begin, end))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stage_that_lasts_takes_the_rest() {
        world::testing::block_on_test(async {
            let watch = Stopwatch::start();
            let began = watch.0.as_ref().expect("it runs").began;
            let ms = Duration::from_millis;
            assert!(watch.end(Stage::Queue, began + ms(1)));
            assert!(watch.end(Stage::Sync, began + ms(4)));
            assert!(!watch.end(Stage::Sync, began + ms(9)), "the first counts");
            let stages = watch.stages(&Stage::OF_WRITE, ms(10)).map(|(_, took)| took);
            assert_eq!(stages.collect::<Vec<_>>(), [ms(1), ms(3), ms(6), ms(0)]);
        });
    }
}

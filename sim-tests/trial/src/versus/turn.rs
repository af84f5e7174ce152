//! One turn: clients repeat their operations on one system for some time.

use std::fmt::Display;
use tokio::task::JoinSet;
use world::clock::{Duration, now, timeout};

/// For how long the last replies of a turn may be awaited.
pub const GRACE: Duration = Duration::from_secs(15);

/// The number of errors, and the text of the first.
#[derive(Clone, Default)]
pub struct Errors {
    pub count: u64,
    pub first: Option<String>,
}

impl Errors {
    pub fn note(&mut self, error: impl Display) {
        self.count += 1;
        self.first.get_or_insert_with(|| error.to_string());
    }

    pub fn add(&mut self, other: Errors) {
        self.count += other.count;
        self.first = self.first.take().or(other.first);
    }
}

/// What the clients of a turn have achieved.
#[derive(Default)]
pub struct Turn {
    /// The operations that have succeeded.
    pub operations: usize,
    pub errors: Errors,
    pub time: Duration,
}

/// A client in a closed loop.
pub trait Worker: Send + 'static {
    /// Sends its next operations, and adds their outcomes to `turn`. An error ends the worker.
    fn step(&mut self, turn: &mut Turn) -> impl Future<Output = Result<(), String>> + Send;
}

/// Lets the workers begin operations for `time`, and waits up to `grace` for their last replies.
/// Without any grace, an operation that is under way at the end is no error, and does not count.
pub async fn run(workers: Vec<impl Worker>, time: Duration, grace: Duration) -> Turn {
    let (began, mut tasks) = (now(), JoinSet::new());
    for mut worker in workers {
        tasks.spawn(async move {
            let mut own = Turn::default();
            let steps = async {
                while began.elapsed() < time {
                    worker.step(&mut own).await?;
                }
                Ok::<(), String>(())
            };
            match timeout(time + grace, steps).await {
                Ok(Err(why)) => own.errors.note(why),
                Err(_) if !grace.is_zero() => own.errors.note(format!("no reply for {grace:?}")),
                _ => {}
            }
            own
        });
    }
    let mut turn = Turn::default();
    for own in tasks.join_all().await {
        turn.operations += own.operations;
        turn.errors.add(own.errors);
    }
    turn.time = began.elapsed();
    turn
}

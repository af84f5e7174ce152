//! A Rust client of a team, on a machine of its own. It uses the strings of each round.

use super::chance::{one_in, pick};
use super::round::{Round, Sent};
use super::scene::Scene;
use super::{Present, next_round};
use crate::campaign::crowd::Habit;
use crate::history::End;
use crate::keyspace::{Key, Kind, Put, Seen, Step};
use crate::sim::conditions::{AFTER_A_CRASH, AFTER_SILENCE, Trouble, was_calm};
use crate::sim::faults::between;
use crate::sim::trace::now_us;
use kv_client::{Client, Op, Outcome, WriteError};
use madsim::runtime::Handle;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use tokio::time::{sleep, timeout};

pub(super) async fn run(scene: Arc<Scene>, present: Arc<Present>) {
    let client = scene.native_client();
    while let Some(round) = next_round(&scene, &present).await {
        let is_string = |key: &Key| round.names.kinds[*key] == Kind::String;
        let strings: Vec<Key> = round.names.keys().filter(is_string).collect();
        if strings.is_empty() || round.room() == 0 {
            continue;
        }
        let is_closure = one_in(2);
        let step = |_| match (pick(&strings), pick(&[0, 0, 1, 1, 2, 3])) {
            (key, 0) if is_closure => Step::Read(key),
            (key, 2) if round.has(Habit::Deletes) => Step::Delete(key),
            (key, 3) if round.has(Habit::Deletes) => {
                Step::Put(key, round.token(), Put::Always(None))
            }
            (key, _) => Step::Add(key, round.token()),
        };
        let mut steps = Vec::new();
        for step in (0..pick(&[1, 2, 3, 4])).map(step) {
            // A closure adds with a put, which ends a time to live.
            let ends = (is_closure && matches!(step, Step::Add(..)))
                .then(|| Step::Persist(step.keys()[0]));
            steps.extend([step].into_iter().chain(ends));
        }
        if is_closure && one_in(3) {
            steps = strings.iter().copied().map(Step::Read).collect();
        }
        perform(&scene, &client, &round, steps, is_closure).await;
    }
}

async fn perform(
    scene: &Scene,
    client: &Client,
    round: &Round,
    steps: Vec<Step>,
    is_closure: bool,
) {
    let sent = Sent {
        request: round.state().ops.len() as u64,
        ..Sent::default()
    };
    let sender = format!("a Rust {}", if is_closure { "closure" } else { "batch" });
    let (number, called) = (round.call(sender, steps.clone(), sent), now_us());
    round.state().active += 1;
    let wait = scene.wait(None, Some(&round.names.prefix));
    let work = async {
        match is_closure {
            true => by_closure(scene, client, round, &steps).await,
            false => by_batch(client, round, &steps).await,
        }
    };
    let ended = match scene.has(Habit::HangUps) && one_in(25) {
        true => timeout(between(0, 40), work).await.unwrap_or_else(|_| {
            // Its locks stay until the servers end them.
            drop(Trouble::new(&[], AFTER_A_CRASH));
            Err(WriteError::Unknown("its caller has gone".into()))
        }),
        false => work.await,
    };
    let ended = ended.map_err(|error| {
        let is_excused = !was_calm(called, now_us()) || wait.may_time_out(scene.timeout());
        assert!(
            is_excused,
            "I41: {steps:?} of {called} µs has failed without a fault: {error}"
        );
        match error {
            WriteError::Unknown(_) => End::Unknown,
            WriteError::Invalid(why) => panic!("I39: {steps:?} is refused: {why}"),
            _ => End::Refused,
        }
    });
    round.answer(number, ended);
    round.state().active -= 1;
}

/// The error of a closure.
enum Stopped {
    /// It gives up because of what it has seen, which must be of one moment all the same.
    Own(Vec<Seen>),
    Failed(WriteError),
}

impl From<WriteError> for Stopped {
    fn from(error: WriteError) -> Stopped {
        Stopped::Failed(error)
    }
}

async fn by_closure(
    scene: &Scene,
    client: &Client,
    round: &Round,
    steps: &[Step],
) -> Result<Vec<Seen>, WriteError> {
    let (names, thinks) = (&round.names, pick(&[0, 0, 0, 20]));
    let runs = &AtomicU32::new(0);
    let transaction = client.transaction(|tx| async move {
        // Later runs have locks.
        if runs.fetch_add(1, Relaxed) > 0
            && (scene.has(Habit::HangUps) || scene.favours(Habit::Native))
            && one_in(12)
        {
            stall(scene).await;
        }
        let mut seen = Vec::new();
        for step in steps {
            let name = names.name(step.keys()[0]).into_bytes();
            let mut found = None;
            match step {
                Step::Read(_) | Step::Add(..) => {
                    found = Some(tx.get(&name).await.map_err(WriteError::from)?)
                }
                Step::Put(_, token, _) => tx.put(&name, names.text(*token).as_bytes()),
                Step::Delete(_) => tx.delete(&name),
                _ => {}
            }
            let tokens = found
                .as_ref()
                .map(|found| found.as_ref().map_or(Vec::new(), |v| names.tokens(v)));
            seen.push(match (step, tokens) {
                (Step::Add(_, token), Some(tokens)) => {
                    let before = found.flatten().unwrap_or_default();
                    tx.put(
                        &name,
                        &[&before[..], names.text(*token).as_bytes()].concat(),
                    );
                    Seen::Number(tokens.len() as i64 + 1)
                }
                (_, tokens) => tokens.map_or(Seen::Anything, Seen::Tokens),
            });
            sleep(between(0, thinks)).await;
        }
        match steps.iter().any(Step::writes) || one_in(2) {
            true => Ok(seen),
            false => Err(Stopped::Own(seen)),
        }
    });
    transaction.await.or_else(|stopped| match stopped {
        Stopped::Own(seen) => Ok(seen),
        Stopped::Failed(error) => Err(error),
    })
}

/// Suspends the client's machine for longer than a lock lives.
async fn stall(scene: &Scene) {
    let (handle, machine) = (Handle::current(), madsim::plugin::node());
    let suspend = async move {
        let _trouble = Trouble::new(&[], AFTER_SILENCE);
        handle.pause(machine);
        sleep(between(2300, 3300)).await;
        handle.resume(machine);
    };
    scene.cluster.nodes.at_desk(suspend).await;
}

async fn by_batch(client: &Client, round: &Round, steps: &[Step]) -> Result<Vec<Seen>, WriteError> {
    let names = &round.names;
    let op = |step: &Step| {
        let key = names.name(step.keys()[0]).into();
        match *step {
            Step::Add(_, token) => Op::Append {
                key,
                value: names.text(token).into(),
            },
            Step::Put(_, token, _) => Op::Put {
                key,
                value: names.text(token).into(),
            },
            _ => Op::Delete { key },
        }
    };
    let outcomes = client.batch(steps.iter().map(op).collect()).await?;
    let seen = |(step, outcome): (&Step, Outcome)| match (step, outcome) {
        (Step::Add(..), Outcome::Written { len }) => {
            names.seen(step, &kv_redis::Reply::Integer(len as i64))
        }
        (Step::Put(..), Outcome::Written { .. }) => Seen::Anything,
        (Step::Delete(_), Outcome::Deleted { existed }) => Seen::Number(existed.into()),
        (step, outcome) => panic!("I39: {step:?} of a batch was answered {outcome:?}"),
    };
    Ok(steps.iter().zip(outcomes).map(seen).collect())
}

//! Clients that record every operation in a shared history, and the judgement of that history: it
//! is linearizable (I8), and every unique token is there exactly once (I9).

use super::crowd::Rounds;
use super::cuts::{self, Cut};
use super::trace::now_us;
use crate::history::{Answer, Call, History, Operation, short};
use crate::linear;
use bytes::Bytes;
use kv_client::api::{Op, Outcome};
use kv_client::{Client, CompareAndSet, WriteError};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use world::sync::lock;

/// The histories and errors of all clients of a run. Cheap to clone.
#[derive(Clone, Default)]
pub struct Recorder {
    history: Arc<Mutex<History>>,
    errors: Arc<Mutex<Vec<String>>>,
    backups: Arc<Mutex<Vec<Cut>>>,
    /// The histories of a crowd.
    pub rounds: Rounds,
}

/// A client of the store that records what it does in a [`Recorder`].
#[derive(Clone)]
pub struct RecordingClient {
    client: Client,
    number: u64,
    recorder: Recorder,
}

impl Recorder {
    /// Wraps a client. `number` identifies it in the history.
    pub fn recording(&self, client: Client, number: u64) -> RecordingClient {
        RecordingClient {
            client,
            number,
            recorder: self.clone(),
        }
    }

    /// Adds an operation that ends now; without an answer its outcome is unknown.
    pub(super) fn add(
        &self,
        client: u64,
        key: &[u8],
        call: Call,
        called: u64,
        answer: Option<Answer>,
    ) {
        let returned = answer.map(|answer| (now_us(), answer));
        let operation = Operation {
            client,
            call,
            called,
            returned,
        };
        lock(&self.history).add(key, operation);
    }

    /// Adds a backup that has succeeded.
    pub(super) fn add_backup(&self, cut: Cut) {
        lock(&self.backups).push(cut);
    }

    /// Looks at the backup with the most keys.
    pub(super) fn largest_backup<T>(&self, look: impl FnOnce(&Cut) -> T) -> Option<T> {
        let all = lock(&self.backups);
        all.iter().max_by_key(|cut| cut.keys.len()).map(look)
    }

    /// Notes an error that a client was given.
    pub(super) fn failed(&self, error: String) {
        lock(&self.errors).push(error);
    }

    /// A copy of the history so far.
    pub fn history(&self) -> History {
        lock(&self.history).clone()
    }

    /// Number of recorded operations.
    pub fn len(&self) -> usize {
        lock(&self.history).len()
    }

    /// True when nothing was recorded.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Errors that clients were given: unknown outcomes and expired timeouts.
    pub fn errors(&self) -> Vec<String> {
        lock(&self.errors).clone()
    }

    /// Number of operations that were answered.
    pub fn answered(&self) -> usize {
        let history = lock(&self.history);
        let all = history.keys().flat_map(|(_, operations)| operations);
        all.filter(|o| o.returned.is_some()).count()
    }

    /// The longest time from call to answer among the writes (or the reads), and a description of
    /// that operation.
    pub fn slowest(&self, writes: bool) -> (Duration, String) {
        let history = lock(&self.history);
        let mut slowest = (0, String::new());
        for (key, operations) in history.keys() {
            for operation in operations {
                if let Some((at, _)) = &operation.returned
                    && (operation.call != Call::Get) == writes
                    && at - operation.called > slowest.0
                {
                    slowest = (at - operation.called, format!("{key:?}: {operation:?}"));
                }
            }
        }
        (Duration::from_micros(slowest.0), slowest.1)
    }

    /// Waits until `more` further operations have been answered.
    ///
    /// # Panics
    /// When that takes more than 60 s.
    pub async fn progress(&self, more: usize) {
        let goal = self.answered() + more;
        let since = world::clock::now();
        while self.answered() < goal {
            assert!(
                since.elapsed() < Duration::from_secs(60),
                "no {more} operations were answered within 60 s; errors: {:#?}",
                self.errors()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Judges the history.
    ///
    /// # Panics
    /// Unless every key's history is linearizable, and every append of a unique token (see
    /// [`token`]) is in the key's value exactly once if it was acknowledged, at most once if not,
    /// and in its client's order. And unless every backup equals one moment of it.
    pub fn judge(&self) {
        let history = lock(&self.history);
        if let Err(violation) = linear::check(&history) {
            match violation {
                linear::Violation::NotLinearizable { report, .. } => {
                    panic!("I8: not linearizable: {report}")
                }
                linear::Violation::Undecided { key } => {
                    panic!(
                        "I8: key {}: the history is too concurrent to be judged",
                        short(&key)
                    )
                }
            }
        }
        self.rounds.judge(&lock(&self.backups));
        cuts::judge(&history, &lock(&self.backups));
        drop(history);
        self.judge_tokens();
    }

    /// Judges only that every append of a unique token is there once and in its client's order.
    /// That is quick, however many operations overlap.
    ///
    /// # Panics
    /// See [`Recorder::judge`].
    pub fn judge_tokens(&self) {
        for (key, operations) in lock(&self.history).keys() {
            tokens_once_and_in_order(key, operations);
        }
    }
}

/// A value that no other append writes.
pub fn token(client: u64, number: u64) -> Bytes {
    format!("<{client}.{number}>").into()
}

/// I9 for one key, if it was only read and appended to: compares the last value that was read with
/// the appends of tokens.
fn tokens_once_and_in_order(key: &Bytes, operations: &[Operation]) {
    let appends_only = operations
        .iter()
        .all(|o| matches!(o.call, Call::Get | Call::Append(_)));
    let last = operations
        .iter()
        .filter_map(|o| match &o.returned {
            Some((_, Answer::Value(value))) => Some((o.called, value.clone())),
            _ => None,
        })
        .max();
    let (true, Some((read_from, value))) = (appends_only, last) else {
        return;
    };
    let value = value.unwrap_or_default();
    let text = String::from_utf8_lossy(&value);
    let mut next: BTreeMap<u64, usize> = BTreeMap::new();
    for operation in operations {
        let Call::Append(token) = &operation.call else {
            continue;
        };
        let token = String::from_utf8_lossy(token);
        let found: Vec<usize> = text.match_indices(&*token).map(|(at, _)| at).collect();
        let acknowledged = operation
            .returned
            .as_ref()
            .is_some_and(|(at, _)| *at < read_from);
        assert!(
            found.len() <= 1,
            "I9: {token} is in {} {} times",
            short(key),
            found.len()
        );
        assert!(
            !acknowledged || found.len() == 1,
            "I9: acknowledged {token} is not in {}",
            short(key)
        );
        if let (true, Some(at)) = (acknowledged, found.first()) {
            let after = next.entry(operation.client).or_insert(0);
            assert!(
                at >= after,
                "I9: {token} precedes an earlier append of its client"
            );
            *after = *at;
        }
    }
}

impl RecordingClient {
    /// The client's number in the history.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Performs one operation and records it. False when it failed.
    pub async fn perform(&self, key: &[u8], call: Call) -> bool {
        self.ask(key, call).await.is_some()
    }

    /// Performs one operation and records it. Returns its answer, if there was one.
    pub async fn ask(&self, key: &[u8], call: Call) -> Option<Answer> {
        self.attempt(key, call).await.ok()
    }

    /// Performs one operation and records it. Returns its answer or its error. When this future is
    /// dropped while it waits, the operation may still take effect and is recorded as open.
    pub async fn attempt(&self, key: &[u8], call: Call) -> Result<Answer, WriteError> {
        let open = Open::new(self, &[key], call.clone());
        let result = match &call {
            Call::Get => self
                .client
                .get(key)
                .await
                .map(Answer::Value)
                .map_err(WriteError::from),
            Call::Put(value) => self.client.put(key, value).await.map(|()| Answer::Written),
            Call::Append(value) => self.client.append(key, value).await.map(Answer::Length),
            Call::Delete => self.client.delete(key).await.map(Answer::Deleted),
            Call::Cas(expected, value) => self
                .client
                .compare_and_set(key, expected.as_deref(), value.as_deref())
                .await
                .map(|outcome| Answer::Swapped(outcome == CompareAndSet::Swapped)),
            other => panic!("only Redis clients can {}", short(other)),
        };
        match &result {
            Ok(answer) => open.returned(answer.clone()),
            Err(error) => open.failed(error),
        }
        result
    }

    /// Appends the same value to two keys of one shard in one atomic batch. Both keys must always
    /// be appended to together, so their lengths are equal.
    ///
    /// # Panics
    /// When one key was appended to without the other.
    pub async fn append_both(&self, one: &[u8], other: &[u8], value: Bytes) {
        let open = Open::new(self, &[one, other], Call::Append(value.clone()));
        let append = |key: &[u8]| Op::Append {
            key: Bytes::copy_from_slice(key),
            value: value.clone(),
        };
        match self.client.batch(vec![append(one), append(other)]).await {
            Ok(outcomes) => match outcomes[..] {
                [Outcome::Written { len }, Outcome::Written { len: other }] => {
                    assert_eq!(len, other, "I9: a batch was applied in part");
                    open.returned(Answer::Length(len));
                }
                _ => panic!("a batch of two appends was answered {outcomes:?}"),
            },
            Err(error) => open.failed(&error),
        }
    }

    /// Records an error. True when the operation may have taken effect.
    fn failed(&self, error: &WriteError) -> bool {
        self.recorder
            .failed(format!("client {}: {error}", self.number));
        match error {
            WriteError::Unknown(_) => true,
            WriteError::Full(_) | WriteError::Unavailable(_) => false,
            WriteError::Invalid(reason) => {
                panic!("a valid operation was refused: {reason}")
            }
        }
    }
}

/// An operation under way, on keys that it changes alike. When dropped without an outcome it is
/// recorded as open: it may take effect at any later time, or never.
struct Open<'a> {
    recording: &'a RecordingClient,
    keys: Vec<Vec<u8>>,
    call: Call,
    called: u64,
    /// What to record: `None` for an operation that certainly had no effect, else its answer, if
    /// any.
    record: Option<Option<Answer>>,
}

impl<'a> Open<'a> {
    fn new(recording: &'a RecordingClient, keys: &[&[u8]], call: Call) -> Open<'a> {
        Open {
            recording,
            keys: keys.iter().map(|key| key.to_vec()).collect(),
            call,
            called: now_us(),
            record: Some(None),
        }
    }

    fn returned(mut self, answer: Answer) {
        self.record = Some(Some(answer));
    }

    fn failed(mut self, error: &WriteError) {
        self.record = self.recording.failed(error).then_some(None);
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        let Some(answer) = self.record.take() else {
            return;
        };
        let RecordingClient {
            recorder, number, ..
        } = self.recording;
        for key in &self.keys {
            let call = self.call.clone();
            recorder.add(*number, key, call, self.called, answer.clone());
        }
    }
}

//! Redis clients that record what they do in the history of all clients.

use super::connection::{Answered, Failure, command};
use super::{RedisClient, RedisPort};
use crate::history::{Answer, Call, short};
use crate::sim::recorder::Recorder;
use crate::sim::trace::now_us;
use bytes::Bytes;
use kv_client::slot::slot;
use kv_redis::Reply;

/// A Redis client that records its operations in a [`Recorder`].
pub struct RecordingRedis {
    client: RedisClient,
    number: u64,
    recorder: Recorder,
    /// The clocks of servers may run fast, and a key may vanish before its time.
    fast_clocks: bool,
    unknown: u64,
}

impl Recorder {
    /// Wraps a Redis client. `number` identifies it in the history. `fast_clocks`: see the
    /// deadlines of keys as no promise.
    pub fn redis(&self, client: RedisClient, number: u64, fast_clocks: bool) -> RecordingRedis {
        RecordingRedis {
            client,
            number,
            recorder: self.clone(),
            fast_clocks,
            unknown: 0,
        }
    }
}

impl RecordingRedis {
    /// The port that it uses.
    pub fn port(&self) -> RedisPort {
        self.client.port()
    }

    /// Number of writes so far whose outcome is not known.
    pub fn unknown(&self) -> u64 {
        self.unknown
    }

    /// Carries out a command, and sends it again while it is refused.
    pub async fn perform(&mut self, key: &[u8], call: Call) -> Result<Answer, Failure> {
        let called = now_us();
        let answered = self.client.ask(key, &[words(key, &call)]).await;
        self.record(&[key], call, called, answered)
    }

    /// Sends several commands on one key at once. Nothing is sent again.
    pub async fn pipeline(&mut self, key: &[u8], calls: Vec<Call>) -> Vec<Result<Answer, Failure>> {
        let called = now_us();
        let commands: Vec<Bytes> = calls.iter().map(|call| words(key, call)).collect();
        let answers = self.client.pipeline(key, &commands).await;
        let both = calls.into_iter().zip(answers);
        both.map(|(call, answered)| self.record(&[key], call, called, answered))
            .collect()
    }

    /// Appends the same value to two keys of one slot in a transaction.
    ///
    /// # Panics
    /// When one key was appended to without the other.
    pub async fn append_both(&mut self, one: &[u8], other: &[u8], value: Bytes) {
        let called = now_us();
        let append = |key: &[u8]| words(key, &Call::Append(value.clone()));
        let (multi, exec) = (command(&[b"MULTI"]), command(&[b"EXEC"]));
        let commands = [multi, append(one), append(other), exec];
        let answered = match self.client.ask(one, &commands).await {
            Ok(Reply::Array(replies)) => match &replies[..] {
                [one, other] if one == other => Ok(one.clone()),
                _ => panic!("I9: a transaction was applied in part: {replies:?}"),
            },
            other => other,
        };
        let _ = self.record(&[one, other], Call::Append(value), called, answered);
    }

    /// Writes two keys with one command on the cluster port, unless they are of the same slot.
    ///
    /// # Panics
    /// When that is not refused.
    pub async fn across_slots(&mut self, one: &[u8], other: &[u8]) {
        if slot(one) == slot(other) || self.client.port() == super::RedisPort::Proxy {
            return;
        }
        let set = command(&[b"MSET", one, b"refused", other, b"refused"]);
        if let Some(Ok(reply)) = self.client.pipeline(one, &[set]).await.pop() {
            assert!(
                matches!(&reply, Reply::Error(text) if text.starts_with("CROSSSLOT ")),
                "I20: a write to keys of two slots was answered {reply:?}"
            );
        }
    }

    /// See [`RedisClient::come_and_go`]. The key is in no history.
    pub async fn come_and_go(&mut self) {
        let key = format!("absent-{}", self.number);
        self.client.come_and_go(key.as_bytes()).await;
    }

    /// Reads a key, and sets it to what `next` makes of its value, unless the key was changed in
    /// between. False when nothing was set.
    pub async fn watch(&mut self, key: &[u8], next: impl Fn(Option<&Bytes>) -> Bytes) -> bool {
        let called = now_us();
        let Some(mut connection) = self.client.take(key).await else {
            return false;
        };
        let limit = self.client.deadline;
        let commands = [command(&[b"WATCH", key]), words(key, &Call::Get)];
        let mut answers = connection.exchange(&commands, limit).await;
        let read = answers.pop().expect("two answers");
        if answers.pop() != Some(Ok(Reply::ok())) {
            // The connection is closed, and with it ends the watch.
            self.client.places.clear();
            return false;
        }
        let Ok(Answer::Value(found)) = self.record(&[key], Call::Get, called, read) else {
            self.client.places.clear();
            return false;
        };
        let value = next(found.as_ref());
        let called = now_us();
        let set = words(key, &Call::Put(value.clone()));
        let commands = [command(&[b"MULTI"]), set, command(&[b"EXEC"])];
        let mut answers = connection.exchange(&commands, limit).await;
        let answered = match answers.pop().expect("three answers") {
            // The key had the version that was read with its value.
            Ok(Reply::Array(_)) => Ok(Reply::ok()),
            Ok(Reply::NullArray) => Err(Failure::Refused("the key was changed".into())),
            other => other,
        };
        self.client
            .give_back(key, connection, std::slice::from_ref(&answered));
        let call = Call::Cas(found, Some(value));
        self.record(&[key], call, called, answered).is_ok()
    }

    /// Puts an operation into the history, unless it certainly had no effect.
    fn record(
        &mut self,
        keys: &[&[u8]],
        call: Call,
        called: u64,
        answered: Answered,
    ) -> Result<Answer, Failure> {
        let result = answered.map(|reply| answer(&call, reply));
        let call = match call {
            Call::PutFor(value, _) if self.fast_clocks => Call::PutFor(value, 0),
            Call::CreateFor(value, _) if self.fast_clocks => Call::CreateFor(value, 0),
            Call::Expire(_) if self.fast_clocks => Call::Expire(0),
            call => call,
        };
        if let Err(failure) = &result {
            self.recorder
                .failed(format!("Redis client {}: {failure:?}", self.number));
        }
        let answer = match &result {
            Ok(answer) => Some(answer.clone()),
            Err(Failure::Unknown(_)) => None,
            Err(Failure::Refused(_)) => return result,
        };
        self.unknown += u64::from(answer.is_none() && call != Call::Get);
        for key in keys {
            self.recorder
                .add(self.number, key, call.clone(), called, answer.clone());
        }
        result
    }
}

/// The command that carries a call out.
fn words(key: &[u8], call: &Call) -> Bytes {
    let number = |n: &dyn std::fmt::Display| n.to_string().into_bytes();
    // Odd lifetimes are sent as times of day. The present one is rounded up.
    let until = |ms: &u64| number(&(world::clock::unix_ms() as u64 + 1 + ms));
    match call {
        Call::PutFor(value, ms) if ms % 2 == 1 => {
            command(&[b"SET", key, value, b"PXAT", &until(ms)])
        }
        Call::Expire(ms) if ms % 2 == 1 => command(&[b"PEXPIREAT", key, &until(ms)]),
        Call::Get => command(&[b"GET", key]),
        Call::Put(value) => command(&[b"SET", key, value]),
        Call::Append(value) => command(&[b"APPEND", key, value]),
        Call::Delete => command(&[b"DEL", key]),
        Call::Cas(None, Some(value)) => command(&[b"SET", key, value, b"NX"]),
        Call::Cas(Some(old), Some(value)) => command(&[b"SET", key, value, b"IFEQ", old]),
        Call::Cas(Some(old), None) => command(&[b"DELIFEQ", key, old]),
        Call::Cas(None, None) => panic!("no command does nothing to a missing key"),
        Call::Replace(value) => command(&[b"SET", key, value, b"XX"]),
        Call::Swap(Some(value)) => command(&[b"SET", key, value, b"GET"]),
        Call::Swap(None) => command(&[b"GETDEL", key]),
        Call::Add(by) => command(&[b"INCRBY", key, &number(by)]),
        Call::Overwrite(value) => command(&[b"SETRANGE", key, b"0", value]),
        Call::PutFor(value, ms) => command(&[b"SET", key, value, b"PX", &number(ms)]),
        Call::CreateFor(value, ms) => command(&[b"SET", key, value, b"NX", b"PX", &number(ms)]),
        Call::Expire(ms) => command(&[b"PEXPIRE", key, &number(ms)]),
        Call::Persist => command(&[b"PERSIST", key]),
    }
}

/// What a reply to a call says.
///
/// # Panics
/// When no such call has this reply.
fn answer(call: &Call, reply: Reply) -> Answer {
    match (call, reply) {
        (Call::Get | Call::Swap(_), Reply::Bulk(value)) => Answer::Value(Some(value)),
        (Call::Get | Call::Swap(_), Reply::Null) => Answer::Value(None),
        (Call::Put(_) | Call::PutFor(..), Reply::Simple(_)) => Answer::Written,
        (Call::Append(_) | Call::Overwrite(_), Reply::Integer(len)) => Answer::Length(len as u64),
        (Call::Delete, Reply::Integer(count)) => Answer::Deleted(count == 1),
        (Call::Add(_), Reply::Integer(sum)) => Answer::Sum(sum),
        (Call::Cas(_, None) | Call::Expire(_) | Call::Persist, Reply::Integer(count)) => {
            Answer::Swapped(count == 1)
        }
        (Call::Cas(..) | Call::Replace(_) | Call::CreateFor(..), Reply::Simple(_)) => {
            Answer::Swapped(true)
        }
        (Call::Cas(..) | Call::Replace(_) | Call::CreateFor(..), Reply::Null) => {
            Answer::Swapped(false)
        }
        (call, reply) => panic!("I20: {} was answered {}", short(call), short(&reply)),
    }
}

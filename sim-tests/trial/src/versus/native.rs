//! Runs a load through the Rust client, if that has a method for each of the load's commands.

use super::loads::Load;
use super::template::Template;
use super::turn::{self, GRACE, Turn, Worker};
use bytes::Bytes;
use kv_client::{Client, Op, PutOptions};
use world::clock::Duration;

/// A command as a call of the Rust client.
enum Call<'a> {
    Get(&'a [u8]),
    Put(&'a [u8], &'a [u8]),
    PutWith(&'a [u8], &'a [u8], PutOptions),
    Batch(Vec<Op>),
    Increment(&'a [u8]),
    Expire(&'a [u8], Duration),
}

fn seconds(word: &[u8]) -> Option<Duration> {
    let seconds = str::from_utf8(word).ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds))
}

impl<'a> Call<'a> {
    fn of(words: &[&'a [u8]]) -> Option<Call<'a>> {
        let put = |pair: &[&[u8]]| Op::Put {
            key: Bytes::copy_from_slice(pair[0]),
            value: Bytes::copy_from_slice(pair[1]),
        };
        Some(match *words {
            [b"GET", key] => Call::Get(key),
            [b"SET", key, value] => Call::Put(key, value),
            [b"SET", key, value, b"EX", ttl] => {
                Call::PutWith(key, value, PutOptions::new().ttl(seconds(ttl)?))
            }
            [b"MSET", ref pairs @ ..] => Call::Batch(pairs.chunks(2).map(put).collect()),
            [b"INCR", key] => Call::Increment(key),
            [b"EXPIRE", key, ttl] => Call::Expire(key, seconds(ttl)?),
            _ => return None,
        })
    }

    async fn make(self, client: &Client) -> Result<(), String> {
        let written = match self {
            Call::Get(key) => {
                let read = client.get(key).await;
                return read.map(drop).map_err(|error| error.to_string());
            }
            Call::Put(key, value) => client.put(key, value).await,
            Call::PutWith(key, value, options) => {
                client.put_with(key, value, options).await.map(drop)
            }
            Call::Batch(ops) => client.batch(ops).await.map(drop),
            Call::Increment(key) => client.increment(key, 1).await.map(drop),
            Call::Expire(key, ttl) => client.expire(key, ttl).await.map(drop),
        };
        written.map_err(|error| error.to_string())
    }
}

fn calls(template: &Template) -> Option<Vec<Call<'_>>> {
    template.commands().map(|words| Call::of(&words)).collect()
}

/// Whether the Rust client has a method for each command of an operation.
pub fn has(template: &Template) -> bool {
    calls(template).is_some()
}

/// A task that makes the calls of an operation one after the other.
struct Caller {
    client: Client,
    template: Template,
}

impl Worker for Caller {
    async fn step(&mut self, turn: &mut Turn) -> Result<(), String> {
        self.template.draw();
        let calls = calls(&self.template).ok_or("the Rust client lacks a command")?;
        for call in calls {
            call.make(&self.client).await?;
        }
        turn.operations += 1;
        Ok(())
    }
}

/// Runs one turn of a load, with a task for each operation that the load has in flight.
pub async fn run(load: &Load, client: &Client, time: Duration) -> Turn {
    let caller = |_| Caller {
        client: client.clone(),
        template: Template::new(load.commands, load.data),
    };
    let callers = Vec::from_iter((0..load.connections * load.depth).map(caller));
    turn::run(callers, time, GRACE).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::versus::loads::keys;

    #[test]
    fn the_client_has_an_operation_only_if_it_has_all_its_commands() {
        for (text, is_there) in [
            ("GET a ; SET a b ; SET a b EX 5 ; MSET a b c d", true),
            ("INCR a ; EXPIRE a 5", true),
            ("SET a b NX", false),
            ("GET a ; HGET a b", false),
            ("MULTI ; INCR a ; EXEC", false),
        ] {
            assert_eq!(has(&Template::new(text, keys(1))), is_there, "{text}");
        }
    }
}

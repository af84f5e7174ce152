//! Keys in memory. Commands on collections read their options only when they are executed.

use bytes::Bytes;
use kv_redis::memory::Memory;
use kv_redis::parse::Clock;
use kv_redis::table::{self, Action};
use kv_redis::{Deadline, Keyspace, KeyspaceMut, Now, Op, Patch, Reply, Stat};
use std::ops::Range;

/// Longest string, bytes. Longer ones would only take time.
const MAX_STRING: usize = 32 << 10;
const UNIX_MS: u64 = 1_800_000_000_000;

/// The words of a line.
pub fn request(line: &str) -> Vec<Bytes> {
    kv_redis::request::words(line.as_bytes()).expect("its quotes are closed")
}

/// A keyspace that limits the work of a command, as that of a server does.
pub struct Keys {
    memory: Memory,
    most_work: u64,
}

/// A command has exceeded a limit.
pub struct TooLarge;

impl Keys {
    /// No keys.
    pub fn new(most_work: u64) -> Keys {
        let mut memory = Memory::default();
        (memory.now_ms, memory.unix_ms) = (1000, UNIX_MS);
        Keys { memory, most_work }
    }

    /// The operation of a request. `None`: it is wrong, or no command on keys.
    pub fn parse(request: &[Bytes]) -> Option<Op> {
        let row = table::resolve(request).ok()?;
        row.keys_of(request);
        row.in_database(1, request);
        let unix_ms = UNIX_MS as i64;
        match row.action {
            Action::Parse(parser) => parser.parse(request, Clock { unix_ms }).ok(),
            _ => None,
        }
    }

    /// The reply to an operation. `None`: it exceeds a limit.
    pub fn execute(&mut self, op: &Op) -> Option<Reply> {
        self.memory.work = 0;
        op.execute(self).ok()
    }

    /// Both of these.
    pub fn run(&mut self, request: &[Bytes]) -> Option<Reply> {
        self.execute(&Keys::parse(request)?)
    }
}

fn within<T>(result: Result<T, std::convert::Infallible>) -> Result<T, TooLarge> {
    result.map_err(|never| match never {})
}

fn check(holds: bool) -> Result<(), TooLarge> {
    holds.then_some(()).ok_or(TooLarge)
}

impl Keyspace for Keys {
    type Error = TooLarge;

    fn now(&self) -> Now {
        self.memory.now()
    }

    fn level(&self) -> u32 {
        self.memory.level()
    }

    fn stat(&mut self, key: &Bytes) -> Result<Option<Stat>, TooLarge> {
        within(self.memory.stat(key))
    }

    fn read(&mut self, key: &Bytes, range: Range<usize>) -> Result<Bytes, TooLarge> {
        within(self.memory.read(key, range))
    }

    fn page(&mut self, key: &Bytes, number: u64) -> Result<Option<Bytes>, TooLarge> {
        within(self.memory.page(key, number))
    }

    fn spend(&mut self, work: u64) -> Result<(), TooLarge> {
        within(self.memory.spend(work))?;
        check(self.memory.work < self.most_work)
    }

    fn roam(&mut self) -> Result<(), TooLarge> {
        Ok(())
    }
}

impl KeyspaceMut for Keys {
    fn set(&mut self, key: &Bytes, value: Bytes, until: Option<Deadline>) -> Result<(), TooLarge> {
        check(value.len() <= MAX_STRING)?;
        within(self.memory.set(key, value, until))
    }

    fn write(&mut self, key: &Bytes, offset: usize, bytes: &[u8]) -> Result<(), TooLarge> {
        check(offset + bytes.len() <= MAX_STRING)?;
        within(self.memory.write(key, offset, bytes))
    }

    fn patch(&mut self, key: &Bytes, patch: Patch) -> Result<(), TooLarge> {
        within(self.memory.patch(key, patch))
    }

    fn set_deadline(&mut self, key: &Bytes, until: Option<Deadline>) -> Result<(), TooLarge> {
        within(self.memory.set_deadline(key, until))
    }

    fn delete(&mut self, key: &Bytes) -> Result<bool, TooLarge> {
        within(self.memory.delete(key))
    }
}

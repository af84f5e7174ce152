//! Keeps the words of the requests in a [burst](super::burst) while the engine executes it. They
//! are needed afterwards for the statistics, and to retry the requests that were not executed.

use crate::redis::command_context::PriorAttempt;
use crate::redis::instruments::Request;
use bytes::Bytes;
use kv_redis::table::{Action, Command, Control};
use std::ops::Range;

/// The capacity, in words, that an idle connection keeps.
const IDLE_WORDS: usize = 8;
/// The most words, and the most commands, for which a burst has room before they arrive.
const MOST_EXPECTED: usize = 256;

/// The words of a request that a burst gives back, and what the burst has tried. Without a
/// [`PriorAttempt`], the request may join the next burst.
pub(in crate::redis) type Unexecuted = (Vec<Bytes>, Option<PriorAttempt>);

#[derive(Default)]
pub(super) struct Requests {
    /// The words of all requests in one vector, which saves an allocation for each.
    words: Vec<Bytes>,
    /// The command of each request, with the range of its words.
    commands: Vec<(&'static Command, Range<usize>)>,
    /// Bytes of memory that the words take.
    pub(super) bytes: usize,
    /// The words of the last burst that has freed its vectors. The next begins with room for as
    /// many, since a client's pipelines tend to be alike.
    expected_words: u16,
    /// The same for its commands.
    expected_commands: u16,
}

impl Requests {
    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    /// Adds a request, and moves its words out of `words`. They take `bytes` of memory.
    pub(super) fn push(&mut self, command: &'static Command, words: &mut Vec<Bytes>, bytes: usize) {
        let first = self.words.len();
        if first == 0 {
            self.words.reserve(self.expected_words.into());
            self.commands.reserve(self.expected_commands.into());
        }
        self.words.append(words);
        self.commands.push((command, first..self.words.len()));
        self.bytes += bytes;
    }

    pub(super) fn get(&self, index: usize) -> Request<&[Bytes]> {
        let (command, words) = self.commands[index].clone();
        let words = &self.words[words];
        Request { command, words }
    }

    /// The index of the last request that shares a result with the one at `first`: that of `EXEC`
    /// if it is a `MULTI`, and otherwise `first` itself.
    pub(super) fn last_from(&self, first: usize) -> usize {
        let is_exec = |index: &usize| self.control(*index) == Some(Control::Exec);
        match self.control(first) {
            Some(_) => (first..self.commands.len()).find(is_exec).unwrap_or(first),
            None => first,
        }
    }

    fn control(&self, index: usize) -> Option<Control> {
        match self.commands[index].0.action {
            Action::Control(control) => Some(control),
            _ => None,
        }
    }

    /// The requests strictly between two indexes, which are those that a transaction has queued.
    pub(super) fn between(&self, first: usize, last: usize) -> Vec<Request<&[Bytes]>> {
        (first + 1..last).map(|index| self.get(index)).collect()
    }

    /// Removes the requests from index `first` on, and returns each with its prior attempt.
    pub(super) fn split_off(
        &mut self,
        first: usize,
        prior_attempt: impl Fn(usize) -> Option<PriorAttempt>,
    ) -> Vec<Unexecuted> {
        let unexecuted = |index| (self.get(index).words.to_vec(), prior_attempt(index));
        let unexecuted = (first..self.commands.len()).map(unexecuted).collect();
        self.commands.truncate(first);
        unexecuted
    }

    pub(super) fn clear(&mut self) {
        if self.words.capacity() > IDLE_WORDS {
            *self = Requests {
                expected_words: self.words.len().min(MOST_EXPECTED) as u16,
                expected_commands: self.commands.len().min(MOST_EXPECTED) as u16,
                ..Requests::default()
            };
        }
        self.words.clear();
        self.commands.clear();
        self.bytes = 0;
    }
}

//! The requests of a [burst](super::burst), for the instruments and in case that they come back.

use crate::redis::command_context::PriorAttempt;
use crate::redis::instruments::Request;
use bytes::Bytes;
use kv_redis::table::{Action, Command, Control};
use std::ops::Range;

/// Words for which an idle connection keeps room.
const IDLE_WORDS: usize = 8;

/// A request that has left its burst. Without a [`PriorAttempt`], it may begin the next.
pub(in crate::redis) type Unexecuted = (Vec<Bytes>, Option<PriorAttempt>);

#[derive(Default)]
pub(super) struct Requests {
    /// Of all, one after the other.
    words: Vec<Bytes>,
    /// Each with the place of its words.
    commands: Vec<(&'static Command, Range<usize>)>,
    /// Bytes of their memory.
    pub(super) bytes: usize,
}

impl Requests {
    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    /// Takes the words of a request, which have so many bytes.
    pub(super) fn push(&mut self, command: &'static Command, words: &mut Vec<Bytes>, bytes: usize) {
        let first = self.words.len();
        self.words.append(words);
        self.commands.push((command, first..self.words.len()));
        self.bytes += bytes;
    }

    pub(super) fn get(&self, place: usize) -> Request<&[Bytes]> {
        let (command, words) = self.commands[place].clone();
        let words = &self.words[words];
        Request { command, words }
    }

    /// The place of the request whose reply ends what begins here: its own, or that of its `EXEC`.
    pub(super) fn last_from(&self, first: usize) -> usize {
        let is_exec = |place: &usize| self.control(*place) == Some(Control::Exec);
        match self.control(first) {
            Some(_) => (first..self.commands.len()).find(is_exec).unwrap_or(first),
            None => first,
        }
    }

    fn control(&self, place: usize) -> Option<Control> {
        match self.commands[place].0.action {
            Action::Control(control) => Some(control),
            _ => None,
        }
    }

    pub(super) fn between(&self, first: usize, last: usize) -> Vec<Request<&[Bytes]>> {
        (first + 1..last).map(|place| self.get(place)).collect()
    }

    /// Takes out those from a place on.
    pub(super) fn split_off(
        &mut self,
        first: usize,
        tried: impl Fn(usize) -> Option<PriorAttempt>,
    ) -> Vec<Unexecuted> {
        let left = |place| (self.get(place).words.to_vec(), tried(place));
        let left = (first..self.commands.len()).map(left).collect();
        self.commands.truncate(first);
        left
    }

    pub(super) fn clear(&mut self) {
        if self.words.capacity() > IDLE_WORDS {
            *self = Requests::default();
        }
        self.words.clear();
        self.commands.clear();
        self.bytes = 0;
    }
}

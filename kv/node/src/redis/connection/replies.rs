//! The last stages of a request: [`ConnectionTask::poll`] calls these methods to collect the
//! commands that have ended, put their replies into the outbox in request order, and write that to
//! the socket.

use super::outbox::QUEUED;
use super::{ConnectionTask, LongReply};
use crate::redis::client_state::{Completion, Output};
use kv_engine::pops::Pop;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use std::io;
use std::task::Context;
use world::account::Use;
use world::clock::{Instant, now};

impl ConnectionTask<'_> {
    /// Whether the connection can accept the next reply: no long reply is waiting, and the outbox
    /// has room.
    pub(super) fn takes_reply(&self) -> bool {
        self.long_reply.is_none() && self.outbox.has_room()
    }

    /// Drives the commands under way, and accepts their replies as far as there is room. Returns
    /// whether it has accepted any, or a burst has ended.
    pub(super) fn collect(&mut self, cx: &mut Context<'_>) -> bool {
        if self.client.has_sent_burst() {
            return self.collect_burst(cx);
        } else if self.command_sizes.is_empty() && self.refused == 0 && self.pending.is_empty() {
            return false;
        }
        let repeats = self.awaits_repeat();
        (self.pending).drive(&mut self.client, &mut self.completed, repeats, cx);
        let mut collected_at = None;
        while self.takes_reply() {
            if let Some(completion) = self.completed.pop_front() {
                self.pending_bytes -= self.command_sizes.pop_front().unwrap_or(0);
                self.finish(completion, *collected_at.get_or_insert_with(now));
            } else if self.refused > 0 && self.command_sizes.is_empty() {
                // Refused requests came after all commands that were begun, so they go last.
                self.refused -= 1;
                let completion = Completion::reply(self.refusal.clone());
                self.finish(completion, *collected_at.get_or_insert_with(now));
            } else {
                break;
            }
        }
        collected_at.is_some()
    }

    /// Applies a completed command to the client state, and queues its reply after the earlier
    /// ones. `at` is the present time.
    pub(super) fn finish(&mut self, mut completion: Completion, at: Instant) {
        let pop = completion.pop.take();
        match self.client.finish(completion, at) {
            Some(output) => {
                self.outbox.attach_pop(pop);
                self.queue_output(output);
            }
            // The client has asked for no reply.
            None => pop.into_iter().for_each(Pop::sent),
        }
    }

    /// Puts an output into the outbox if it is short, and otherwise into `long_reply`. The caller
    /// must have checked [`ConnectionTask::takes_reply`].
    pub(super) fn queue_output(&mut self, output: LongReply) {
        let is_short = output.0.size() <= Threshold::LongReply.get();
        match output {
            // `keep_alive` has put this reply into the outbox in advance.
            (Output::Reply(_), _) if self.anticipated_replies > 0 => self.anticipated_replies -= 1,
            // `keep_alive` sends these later, in case the transaction is slow. `false` selects
            // `QUEUED`, and not `OK`.
            (Output::Reply(Reply::Simple(text)), _)
                if text == QUEUED && self.client.is_in_transaction() =>
            {
                self.outbox.withhold(false);
            }
            (Output::Reply(reply), _) if is_short => self.put(&reply),
            (Output::Pushes(lists), _) if is_short => {
                self.outbox.push(&lists, self.client.protocol())
            }
            (Output::Reply(reply), None) => {
                let mut memory = Box::new(self.client.account().charge(Use::Replies));
                memory.set(reply.size());
                self.long_reply = Some((Output::Reply(reply), Some(memory)));
            }
            long => self.long_reply = Some(long),
        }
    }

    /// Encodes a reply into the outbox, in the client's protocol.
    pub(super) fn put(&mut self, reply: &Reply) {
        self.outbox.put(reply, self.client.protocol());
    }

    /// Writes the outbox to the socket. Returns whether the socket has taken any bytes.
    pub(super) fn write(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        if self.outbox.held() == 0 && self.outbox.is_empty() {
            return Ok(false);
        } else if self.outbox.has_pops() && self.has_given_up() {
            // Ending the connection drops the pop, which puts its elements back.
            world::mark!("pop: its reply is kept from a client that has left");
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        let (keep, stats) = (self.bytes_to_hold_back(), &self.port.instruments.stats);
        // For `INFO`. It takes the bytes of requests and those of replies.
        stats.note_buffers([0, self.outbox.held()]);
        let written = self.outbox.write(self.socket, keep, cx)?;
        if written > 0 {
            self.timers.last_active = now();
            stats.tick(self.timers.last_active);
            stats.sent.add(written as u64);
        }
        Ok(written > 0)
    }
}

//! The fast path that most commands take. A *burst* is a sequence of consecutive reads and writes,
//! or of scripts, for one group, or of reads for any groups, which go to the engine together.
//! Typically, one read from the socket brings one burst, and its replies leave in one write.
//!
//! This file decides when a connection opens, sends and collects a burst, and accounts for its
//! memory. The client state decides which commands may join. A burst begins only when nothing is
//! under way, and nothing else begins until it has ended. So no command can overtake one that the
//! burst gives back for a retry.

use super::departure::CHECK_INTERVAL;
use super::retry_queue::Request;
use super::{COMMAND_BYTES, ConnectionTask, IDLE_CAPACITY, Intake};
use crate::redis::client_state::{Completion, SHORT_REPLY, Unexecuted};
use kv_engine::JoinResult;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use std::borrow::Cow;
use std::task::{Context, Poll};
use world::clock::{Instant, now};
use world::net::FLOOR;

/// An open burst asks for the memory of this many commands at a time. A parsed command takes many
/// times its bytes, so without memory the further requests stay in the inbox.
const CHARGED_AHEAD: usize = 16;

impl ConnectionTask<'_> {
    /// Offers a request to the burst. Returns the request if the caller is to begin it by itself,
    /// now. `None` means that it has joined, or waits in the retry queue.
    pub(super) fn offer_to_burst(&mut self, mut request: Request) -> Option<Request> {
        // `perhaps!` injects a fault in the simulation, and is false in production.
        let may_join = request.prior_attempt.is_none()
            && (self.command_sizes.is_empty() && self.long_reply.is_none())
            && (self.is_open() && self.timers.leaving_since.is_none() && !self.timers.is_stale)
            && !world::perhaps!("connection: a command stays out of its burst");
        let joined = match &mut request.words {
            Ok(words) if may_join => self.client.join(words),
            _ => JoinResult::No,
        };
        match joined {
            JoinResult::Yes => {
                self.inbox.reuse(request.words.unwrap_or_default());
                if self.client.burst_size().0.is_multiple_of(CHARGED_AHEAD)
                    && !(self.memory).try_hold(self.held() + CHARGED_AHEAD * COMMAND_BYTES)
                {
                    self.send_burst();
                }
            }
            // The request cannot join this burst, but may open the next one.
            JoinResult::Next => {
                self.retry_queue.put_back(request, &self.client);
                self.send_burst();
            }
            JoinResult::No if !self.client.is_gathering() => return Some(request),
            // Outside a burst, the request may still share a log entry or a query with the earlier
            // ones. So those are taken out of the burst again, and all begin one by one.
            JoinResult::No => {
                let dissolved = self.client.dissolve_burst();
                if dissolved.is_empty() {
                    return Some(request);
                }
                world::mark!("burst: its commands are begun one by one");
                self.retry_queue.put_back(request, &self.client);
                self.put_back(dissolved);
            }
        }
        None
    }

    /// Sends the open burst if there is memory for its replies, and otherwise dissolves it into
    /// single requests. Returns whether a burst was open.
    pub(super) fn send_burst(&mut self) -> bool {
        if !self.client.is_gathering() {
            return false;
        }
        // Unlike a read, a script cannot be repeated, so each but the first reserves its reply.
        let replies = SHORT_REPLY * self.client.gathered_scripts().saturating_sub(1);
        let is_alone = self.client.burst_size().0 == 1 && self.outbox.is_empty();
        let unexecuted = match is_alone || self.memory.try_hold(self.held() + replies) {
            true => self.client.send_burst(),
            false => self.client.dissolve_burst(),
        };
        self.burst_reply_bytes = if self.client.has_sent_burst() {
            replies
        } else {
            0
        };
        self.anticipate_replies();
        self.put_back(unexecuted);
        true
    }

    /// Queues the replies of the sent burst if it has ended, and puts the requests that it has not
    /// executed into the retry queue. Returns whether it has ended.
    pub(super) fn collect_burst(&mut self, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(results) = self.client.poll_burst(cx) else {
            return false;
        };
        let (mut held, memory) = (self.held(), &mut self.memory);
        let has_room = |bytes| {
            held += bytes;
            memory.try_hold(held)
        };
        let (outbox, protocol, mut others) = (&mut self.outbox, self.client.protocol(), Vec::new());
        let anticipated = &mut self.anticipated_replies;
        // Short, final replies go straight into the outbox. The first reply that cannot, and all
        // later ones, take the general way through `push_completion`, which keeps their order.
        let put = |reply: Cow<'static, Reply>, pop| {
            // `keep_alive` has put this reply into the outbox in advance.
            if *anticipated > 0 {
                return *anticipated -= 1;
            }
            let is_short = |size: &usize| *size <= Threshold::LongReply.get();
            match reply.size_if_final().filter(is_short) {
                Some(size) if others.is_empty() && outbox.has_room() => {
                    outbox.attach_pop(pop);
                    outbox.put_sized(&reply, size, protocol)
                }
                _ => others.push((reply.into_owned(), pop)),
            }
        };
        let unexecuted = self.client.answer_burst(results, now(), has_room, put);
        self.burst_reply_bytes = 0;
        (others.into_iter())
            .for_each(|(reply, pop)| self.push_completion(Completion::reply(reply).of_pop(pop)));
        self.put_back(unexecuted);
        true
    }

    /// Bytes of memory that are counted for the open or sent burst.
    pub(super) fn burst_bytes(&self) -> usize {
        let (requests, bytes) = self.client.burst_size();
        requests * COMMAND_BYTES + bytes + self.burst_reply_bytes
    }

    /// Puts requests that a burst has not executed at the front of the retry queue, in their order.
    /// A closed intake drops them.
    fn put_back(&mut self, unexecuted: Vec<Unexecuted>) {
        if matches!(self.intake, Intake::Closed) {
            return;
        }
        for (words, prior_attempt) in unexecuted.into_iter().rev() {
            let mut request = Request::new(Ok(words));
            request.prior_attempt = prior_attempt;
            self.retry_queue.put_back(request, &self.client);
        }
    }

    /// Until when the sent burst counts as *quick*. After that, the connection watches for the
    /// [departure](super::departure) of its client. `None` if no burst is sent, or it is older.
    pub(super) fn quick_until(&self) -> Option<Instant> {
        let until = self.client.burst_began()? + CHECK_INTERVAL;
        (now() < until).then_some(until)
    }

    /// Whether the connection only waits for a quick burst to end, or for the next request. It then
    /// has nothing to deliver and no timer to check.
    pub(super) fn has_nothing_to_check(&self, has_quick_burst: bool, cx: &Context<'_>) -> bool {
        let waits = has_quick_burst
            || self.is_at_rest() && self.held() <= FLOOR && self.idle_timeout().is_none();
        (waits && self.outbox.is_empty() && self.command_sizes.capacity() <= IDLE_CAPACITY)
            && (self.is_open()
                && self.timers.leaving_since.is_none()
                && self.outbox.withheld().is_none())
            && !self.client.gets_invalidations(cx)
    }
}

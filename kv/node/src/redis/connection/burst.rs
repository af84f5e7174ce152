//! The usual way of a command: what one read has brought is one burst, and its replies are one
//! write. A burst is begun when nothing is under way, and nothing else is until it has ended.

use super::departure::LOOK;
use super::retry_queue::Request;
use super::{COMMAND_BYTES, ConnectionTask, IDLE_ROOM, Intake};
use crate::redis::client_state::{Completion, SHORT, Unexecuted};
use kv_engine::Joined;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use std::borrow::Cow;
use std::task::{Context, Poll};
use world::clock::{Instant, now};
use world::net::FLOOR;

/// An open burst asks for the memory of so many commands at a time. A parsed command takes many
/// times its bytes, so without memory the rest stays in the inbox.
const CHARGED_AHEAD: usize = 16;

impl ConnectionTask<'_> {
    /// Offers a request to the burst. Returns it if it is to be begun by itself, and now.
    pub(super) fn gather(&mut self, mut request: Request) -> Option<Request> {
        let may_join = request.tried.is_none()
            && (self.sizes.is_empty() && self.long.is_none())
            && (self.is_open() && self.watch.stops.is_none() && !self.watch.is_stale)
            && !world::perhaps!("connection: a command stays out of its burst");
        let joined = match &mut request.words {
            Ok(words) if may_join => self.session.join(words),
            _ => Joined::No,
        };
        match joined {
            Joined::Yes => {
                self.inbox.reuse(request.words.unwrap_or_default());
                if self.session.burst_size().0.is_multiple_of(CHARGED_AHEAD)
                    && !(self.memory).try_hold(self.held() + CHARGED_AHEAD * COMMAND_BYTES)
                {
                    self.send_burst();
                }
            }
            Joined::Next => {
                self.ahead.put_back(request, &self.session);
                self.send_burst();
            }
            Joined::No if !self.session.is_gathering() => return Some(request),
            // It may share an entry or a moment with those before it.
            Joined::No => {
                let before = self.session.dissolve_burst();
                if before.is_empty() {
                    return Some(request);
                }
                world::mark!("burst: its commands are begun one by one");
                self.ahead.put_back(request, &self.session);
                self.put_back(before);
            }
        }
        None
    }

    /// Sends the open burst, if there is memory for its replies. Returns whether there was one.
    pub(super) fn send_burst(&mut self) -> bool {
        if !self.session.is_gathering() {
            return false;
        }
        let replies = SHORT * self.session.gathered_scripts().saturating_sub(1);
        let is_alone = self.session.burst_size().0 == 1 && self.outbox.is_empty();
        let left = match is_alone || self.memory.try_hold(self.held() + replies) {
            true => self.session.send_burst(),
            false => self.session.dissolve_burst(),
        };
        self.burst_replies = if self.session.has_sent_burst() {
            replies
        } else {
            0
        };
        self.anticipate_replies();
        self.put_back(left);
        true
    }

    /// Takes the replies to a burst in. Returns whether it has ended.
    pub(super) fn collect_burst(&mut self, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(results) = self.session.poll_burst(cx) else {
            return false;
        };
        let (mut held, memory) = (self.held(), &mut self.memory);
        let has_room = |bytes| {
            held += bytes;
            memory.try_hold(held)
        };
        let (outbox, protocol, mut others) =
            (&mut self.outbox, self.session.protocol(), Vec::new());
        let anticipated = &mut self.anticipated;
        let put = |reply: Cow<'static, Reply>, pop| {
            if *anticipated > 0 {
                return *anticipated -= 1;
            }
            let is_final = matches!(
                *reply,
                Reply::Simple(_) | Reply::Bulk(_) | Reply::Integer(_) | Reply::Null
            );
            let is_short = is_final && reply.size() <= Threshold::LongReply.get();
            match is_short && others.is_empty() && outbox.has_room() {
                true => {
                    outbox.expect(pop);
                    outbox.put(&reply, protocol)
                }
                false => others.push((reply.into_owned(), pop)),
            }
        };
        let left = self.session.answer_burst(results, now(), has_room, put);
        self.burst_replies = 0;
        (others.into_iter())
            .for_each(|(reply, pop)| self.push_done(Completion::reply(reply).of_pop(pop)));
        self.put_back(left);
        true
    }

    /// Bytes of memory for the burst.
    pub(super) fn burst_bytes(&self) -> usize {
        let (requests, bytes) = self.session.burst_size();
        requests * COMMAND_BYTES + bytes + self.burst_replies
    }

    fn put_back(&mut self, left: Vec<Unexecuted>) {
        if matches!(self.intake, Intake::Closed) {
            return;
        }
        for (words, tried) in left.into_iter().rev() {
            let mut request = Request::new(Ok(words));
            request.tried = tried;
            self.ahead.put_back(request, &self.session);
        }
    }

    /// Until when the burst that is under way counts as quick, if it still does. After that the
    /// connection looks out for the [departure](super::departure) of its client.
    pub(super) fn quick_until(&self) -> Option<Instant> {
        let until = self.session.burst_began()? + LOOK;
        (now() < until).then_some(until)
    }

    /// Whether nothing but the end of a quick burst, or else a request, can give it something to
    /// do. Then there is nothing to deliver or to judge.
    pub(super) fn is_calm(&self, has_quick_burst: bool, cx: &Context<'_>) -> bool {
        let waits = has_quick_burst
            || self.is_at_rest() && self.held() <= FLOOR && self.idle_timeout().is_none();
        (waits && self.outbox.is_empty() && self.sizes.capacity() <= IDLE_ROOM)
            && (self.is_open() && self.watch.stops.is_none() && self.outbox.withheld().is_none())
            && !self.session.gets_invalidations(cx)
    }
}

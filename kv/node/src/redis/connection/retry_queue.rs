//! Requests that are parsed, and wait until those before them have ended.
//!
//! Mostly there is at most one. But clients such as redis-py send one SUBSCRIBE after the other,
//! and publish without awaiting a confirmation. So a subscriber's requests are parsed ahead, for
//! publishers to know of them.

use super::{COMMAND_BYTES, ConnectionTask};
use crate::redis::client_state::{ClientState, Phase};
use crate::redis::command_context::PriorAttempt;
use crate::redis::pubsub::Announced;
use bytes::Bytes;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use std::collections::VecDeque;

pub(super) struct Request {
    /// The error is that of the protocol.
    pub(super) words: Result<Vec<Bytes>, Reply>,
    /// It only exceeds a limit, and further ones follow.
    pub(super) is_too_large: bool,
    pub(super) announced: Option<Announced>,
    /// It has left a burst, and joins no other.
    pub(super) tried: Option<PriorAttempt>,
    /// Its bytes, if it subscribes or unsubscribes.
    subscription: Option<usize>,
}

impl Request {
    pub(super) fn new(words: Result<Vec<Bytes>, Reply>) -> Request {
        Request {
            words,
            is_too_large: false,
            announced: None,
            tried: None,
            subscription: None,
        }
    }

    pub(super) fn too_large(error: Reply) -> Request {
        Request {
            is_too_large: true,
            ..Request::new(Err(error))
        }
    }
}

#[derive(Default)]
pub(super) struct RetryQueue {
    requests: VecDeque<Request>,
    bytes: usize,
}

impl RetryQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Bytes of memory of the subscriptions among them.
    pub(super) fn held(&self) -> usize {
        self.bytes
    }

    pub(super) fn first(&self) -> Option<&Request> {
        self.requests.front()
    }

    pub(super) fn push(&mut self, mut request: Request, session: &ClientState) {
        if let Ok(words) = &request.words
            && ClientState::changes_subscriptions(words)
        {
            let bytes = COMMAND_BYTES + words.iter().map(Bytes::len).sum::<usize>();
            (request.subscription, self.bytes) = (Some(bytes), self.bytes + bytes);
            request.announced = request.announced.or_else(|| session.announce(words));
        }
        self.requests.push_back(request);
    }

    /// Puts one before all others.
    pub(super) fn put_back(&mut self, request: Request, session: &ClientState) {
        self.push(request, session);
        self.requests.rotate_right(1);
    }

    pub(super) fn pop(&mut self) -> Option<Request> {
        let request = self.requests.pop_front()?;
        self.bytes -= request.subscription.unwrap_or(0);
        if self.requests.is_empty() {
            self.requests = VecDeque::new();
        }
        Some(request)
    }

    /// Drops all, and returns their number.
    pub(super) fn clear(&mut self) -> usize {
        std::mem::take(self).requests.len()
    }
}

impl ConnectionTask<'_> {
    /// Parses what follows a subscription, up to the first other request: that may be a PUBLISH,
    /// which must not wait for what lies behind it.
    pub(super) fn look_ahead(&mut self) {
        while self.turn > 0 && self.may_look_ahead() {
            let Some(request) = self.parse() else { break };
            self.turn -= 1;
            self.ahead.push(request, &self.session);
        }
    }

    fn may_look_ahead(&mut self) -> bool {
        let follows = match self.ahead.requests.back() {
            Some(last) => last.subscription.is_some(),
            None => self.phase == Phase::Alone && self.session.is_subscriber(),
        };
        (follows && self.is_open() && self.ahead.bytes < Threshold::AheadBytes.get())
            && self.memory.try_hold(self.held() + COMMAND_BYTES)
    }
}

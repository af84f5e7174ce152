//! Requests that are parsed but cannot begin yet: those that a burst has given back, for example at
//! a locked key or a moved shard, and those that wait for earlier commands to end.
//! [`begin`](super::begin) empties this queue before it parses further requests.
//!
//! A subscriber's requests are also parsed ahead into the queue. Clients such as redis-py send one
//! `SUBSCRIBE` after the other, and publish without awaiting a confirmation. So publishers must
//! know of a `SUBSCRIBE` that has not begun: it is *announced* to them when it enters the queue.

use super::{COMMAND_BYTES, ConnectionTask};
use crate::redis::client_state::{ClientState, Phase};
use crate::redis::command_context::PriorAttempt;
use crate::redis::pubsub::Announced;
use bytes::Bytes;
use kv_redis::Reply;
use kv_thresholds::Threshold;
use std::collections::VecDeque;

/// A parsed request that has not begun.
pub(super) struct Request {
    /// The command's name and arguments, or the error reply if the request could not be read.
    pub(super) words: Result<Vec<Bytes>, Reply>,
    /// The error in `words` is about size or memory only, so further requests can follow. Any other
    /// error is one of the protocol, and ends the connection.
    pub(super) is_too_large: bool,
    /// The request that is too large may be a `WATCH`, so the next `EXEC` must fail.
    pub(super) is_watch: bool,
    /// For a `SUBSCRIBE` that waits: the announcement by which publishers know of it.
    pub(super) announced: Option<Announced>,
    /// When the request's burst began, and why it must be retried. A request that has this joins no
    /// other burst. Some come back without it and may, such as the start of a `MULTI` whose `EXEC`
    /// had not arrived when the burst was sent.
    pub(super) prior_attempt: Option<PriorAttempt>,
    /// `Some` marks a request that subscribes or unsubscribes, and has the bytes counted for it.
    subscription: Option<usize>,
}

impl Request {
    pub(super) fn new(words: Result<Vec<Bytes>, Reply>) -> Request {
        Request {
            words,
            is_too_large: false,
            is_watch: false,
            announced: None,
            prior_attempt: None,
            subscription: None,
        }
    }

    /// Stands in for a request whose bytes are discarded, and which is to get this error.
    pub(super) fn too_large(error: Reply, is_watch: bool) -> Request {
        Request {
            is_too_large: true,
            is_watch,
            ..Request::new(Err(error))
        }
    }
}

/// The parsed requests that have not begun, in their order. Despite the name, not all are retries.
#[derive(Default)]
pub(super) struct RetryQueue {
    requests: VecDeque<Request>,
    bytes: usize,
}

impl RetryQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Bytes of memory of the queued requests that subscribe or unsubscribe. Only these are parsed
    /// ahead in numbers: the others are at most a burst and a few single requests.
    pub(super) fn held(&self) -> usize {
        self.bytes
    }

    pub(super) fn first(&self) -> Option<&Request> {
        self.requests.front()
    }

    /// Adds a request at the back. If it subscribes, it is announced to this server's publishers.
    pub(super) fn push(&mut self, mut request: Request, client: &ClientState) {
        if let Ok(words) = &request.words
            && ClientState::changes_subscriptions(words)
        {
            // `COMMAND_BYTES` is the fixed overhead of a command.
            let bytes = COMMAND_BYTES + words.iter().map(Bytes::len).sum::<usize>();
            (request.subscription, self.bytes) = (Some(bytes), self.bytes + bytes);
            request.announced = request.announced.or_else(|| client.announce(words));
        }
        self.requests.push_back(request);
    }

    /// Adds a request at the front.
    pub(super) fn put_back(&mut self, request: Request, client: &ClientState) {
        self.push(request, client);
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

    /// Drops all requests, and returns their number.
    pub(super) fn clear(&mut self) -> usize {
        std::mem::take(self).requests.len()
    }
}

impl ConnectionTask<'_> {
    /// Parses the requests that follow a change of subscriptions, up to the first of another kind.
    /// That may be a `PUBLISH`, which must not wait for a `SUBSCRIBE` that comes after it.
    pub(super) fn parse_ahead(&mut self) {
        // `turn` is the work that this task may still do before it yields to others.
        while self.turn > 0 && self.may_parse_ahead() {
            let Some(request) = self.parse() else { break };
            self.turn -= 1;
            self.retry_queue.push(request, &self.client);
        }
    }

    /// Whether one more request may be parsed ahead. If so, this has also reserved its memory.
    fn may_parse_ahead(&mut self) -> bool {
        let follows = match self.retry_queue.requests.back() {
            Some(last) => last.subscription.is_some(),
            // A `SUBSCRIBE` under way runs alone. Other commands of a subscriber may match too.
            None => self.phase == Phase::Alone && self.client.is_subscriber(),
        };
        // `is_open`: the connection still executes new requests.
        (follows && self.is_open() && self.retry_queue.bytes < Threshold::AheadBytes.get())
            && self.memory.try_hold(self.held() + COMMAND_BYTES)
    }
}

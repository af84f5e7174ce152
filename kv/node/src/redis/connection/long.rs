//! A long reply waits for its memory. That of a read is not kept meanwhile: the read is repeated.

use super::{Served, outbox};
use crate::redis::session::{LongRead, Shown};
use kv_redis::Reply;
use std::task::{Context, Poll, ready};

impl Served<'_> {
    /// Whether the next reply is that of a read which has yet to be repeated.
    pub(super) fn repeats(&self) -> bool {
        matches!(self.long, Some((Shown::Long(_), _)))
    }

    /// Puts the long reply into the outbox when there is memory for it, or returns the read that
    /// gets it. Pending also when there is none.
    pub(super) fn poll_long(&mut self, cx: &mut Context<'_>) -> Poll<Option<Box<LongRead>>> {
        let size = match &self.long {
            Some((shown, _)) if self.outbox.is_empty() => shown.size(),
            _ => return Poll::Pending,
        };
        let held = self.held();
        let fits = ready!(
            self.memory
                .poll_reply((held, self.inbox.backlog()), size, cx)
        );
        if !fits
            && let Some((Shown::Long(read), _)) = &mut self.long
            && read.give_up_slack()
        {
            return self.poll_long(cx);
        }
        if fits {
            self.memory.settle(held + size, self.inbox.backlog());
        }
        match self.long.take() {
            Some((Shown::Reply(reply), _)) if fits => self.put(&reply),
            Some((Shown::Pushes(lists), _)) if fits => {
                self.outbox.push(&lists, self.session.protocol())
            }
            Some((Shown::Long(read), _)) if fits => return Poll::Ready(Some(read)),
            _ => self.put(&Reply::error(format_args!(
                "the reply has {size} bytes: a connection may hold {}",
                self.port.limits.longest_backlog()
            ))),
        }
        Poll::Ready(None)
    }

    /// Repeats a read now that there is memory for its reply.
    pub(super) async fn repeat(&mut self, mut read: Box<LongRead>) {
        match self.session.repeat(&read).await {
            Ok((reply, held @ Some(_))) => self.long = Some((Shown::Reply(reply), held)),
            Ok((reply, None)) => {
                let encoded = outbox::encode(reply, read.bytes, self.session.protocol()).await;
                self.outbox.append(encoded);
            }
            Err(bytes) => {
                read.has_grown(bytes);
                self.long = Some((Shown::Long(read), None));
            }
        }
    }
}

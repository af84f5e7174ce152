//! Sends replies that are too long to go into the outbox without memory from the budget.
//! [`ConnectionTask::poll`] calls it once the outbox is empty.
//!
//! The long reply to a read is not kept while it waits for memory. Only its size is, and the read
//! is repeated afterwards. A write cannot be repeated, so its reply stays in memory, and waits only
//! for the earlier replies.

use super::{ConnectionTask, outbox};
use crate::redis::client_state::{LongRead, Output};
use kv_redis::Reply;
use std::task::{Context, Poll};

impl ConnectionTask<'_> {
    /// Whether the next reply is that of a read which has yet to be repeated.
    pub(super) fn awaits_repeat(&self) -> bool {
        matches!(self.long_reply, Some((Output::Long(_), _)))
    }

    /// Advances the long reply. It is ready with `None` when the reply, or an error in its place,
    /// is in the outbox. It is ready with `Some` read that has got its memory, which the caller
    /// must repeat. It is pending while the reply waits, and also if there is no long reply.
    pub(super) fn poll_long(&mut self, cx: &mut Context<'_>) -> Poll<Option<Box<LongRead>>> {
        let (size, is_made) = match &self.long_reply {
            Some((output, _)) if self.outbox.is_empty() => {
                (output.size(), matches!(output, Output::Reply(_)))
            }
            _ => return Poll::Pending,
        };
        let fits = match is_made {
            true => self.memory.could_hold(size),
            false => match self.memory.poll_reply(self.held(), size, cx) {
                Poll::Ready(fits) => fits,
                Poll::Pending if self.awaits_repeat() && self.has_waited_for_memory() => {
                    self.long_reply = None;
                    self.put(&self.port.context.no_memory());
                    return Poll::Ready(None);
                }
                Poll::Pending => return Poll::Pending,
            },
        };
        // The reply may still fit without the slack that was added for its growth.
        if !fits
            && let Some((Output::Long(read), _)) = &mut self.long_reply
            && read.give_up_slack()
        {
            return self.poll_long(cx);
        }
        // From here on the connection's own memory covers the reply, in place of the reply's
        // charge.
        let (output, charge) = self.long_reply.take().unzip();
        if fits {
            self.settle_memory(size);
        }
        // If the reply is a listing, such as that of `KEYS`, it may have a permit for which the
        // next listing waits. That is kept until the reply is sent.
        let turn = charge.flatten().and_then(|charge| charge.into_turn());
        self.outbox.keep_until_sent(turn);
        match output {
            Some(Output::Reply(reply)) if fits => self.put(&reply),
            Some(Output::Pushes(lists)) if fits => self.outbox.push(&lists, self.client.protocol()),
            Some(Output::Long(read)) if fits => return Poll::Ready(Some(read)),
            _ => self.put(&Reply::error(format_args!(
                "the reply has {size} bytes: a connection may hold {}",
                self.port.limits.large_memory
            ))),
        }
        Poll::Ready(None)
    }

    /// Repeats a read now that there is memory for its reply. If the reply has outgrown that
    /// memory, it becomes the long reply again.
    pub(super) async fn repeat(&mut self, mut read: Box<LongRead>) {
        match self.client.repeat(&read).await {
            Ok((reply, held @ Some(_))) => self.long_reply = Some((Output::Reply(reply), held)),
            Ok((reply, None)) => {
                let encoded = outbox::encode(reply, read.bytes, self.client.protocol()).await;
                self.outbox.append(encoded);
            }
            Err(bytes) => {
                read.has_grown(bytes);
                self.long_reply = Some((Output::Long(read), None));
            }
        }
    }
}

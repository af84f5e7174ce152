//! A long reply waits for its memory. That of a read is not kept meanwhile: the read is repeated.
//! One that a write has made is in memory already, and waits only for the replies before it.

use super::{ConnectionTask, outbox};
use crate::redis::client_state::{LongRead, Output};
use kv_redis::Reply;
use std::task::{Context, Poll};

impl ConnectionTask<'_> {
    /// Whether the next reply is that of a read which has yet to be repeated.
    pub(super) fn repeats(&self) -> bool {
        matches!(self.long, Some((Output::Long(_), _)))
    }

    /// Puts the long reply into the outbox when there is memory for it, or returns the read that
    /// gets it. Pending also when there is none.
    pub(super) fn poll_long(&mut self, cx: &mut Context<'_>) -> Poll<Option<Box<LongRead>>> {
        let (size, is_made) = match &self.long {
            Some((shown, _)) if self.outbox.is_empty() => {
                (shown.size(), matches!(shown, Output::Reply(_)))
            }
            _ => return Poll::Pending,
        };
        let fits = match is_made {
            true => self.memory.could_hold(size),
            false => match self.memory.poll_reply(self.held(), size, cx) {
                Poll::Ready(fits) => fits,
                Poll::Pending if self.repeats() && self.has_waited_for_memory() => {
                    self.long = None;
                    self.put(&self.port.store.no_memory());
                    return Poll::Ready(None);
                }
                Poll::Pending => return Poll::Pending,
            },
        };
        if !fits
            && let Some((Output::Long(read), _)) = &mut self.long
            && read.give_up_slack()
        {
            return self.poll_long(cx);
        }
        // The charge of a reply that is made goes over to the connection.
        let (shown, charge) = self.long.take().unzip();
        if fits {
            self.settle(size);
        }
        let turn = charge.flatten().and_then(|charge| charge.into_turn());
        self.outbox.keep_until_sent(turn);
        match shown {
            Some(Output::Reply(reply)) if fits => self.put(&reply),
            Some(Output::Pushes(lists)) if fits => {
                self.outbox.push(&lists, self.session.protocol())
            }
            Some(Output::Long(read)) if fits => return Poll::Ready(Some(read)),
            _ => self.put(&Reply::error(format_args!(
                "the reply has {size} bytes: a connection may hold {}",
                self.port.limits.large_memory
            ))),
        }
        Poll::Ready(None)
    }

    /// Repeats a read now that there is memory for its reply.
    pub(super) async fn repeat(&mut self, mut read: Box<LongRead>) {
        match self.session.repeat(&read).await {
            Ok((reply, held @ Some(_))) => self.long = Some((Output::Reply(reply), held)),
            Ok((reply, None)) => {
                let encoded = outbox::encode(reply, read.bytes, self.session.protocol()).await;
                self.outbox.append(encoded);
            }
            Err(bytes) => {
                read.has_grown(bytes);
                self.long = Some((Output::Long(read), None));
            }
        }
    }
}

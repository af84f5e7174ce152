//! What a replica answers the other members of its group.

use super::wire::{Answer, Call, MessageBatch, decode, decode_messages, encode};
use crate::machine::Machine;
use crate::measure::Limit;
use crate::replica::CHANNEL;
use crate::replica::consensus::events::Event;
use crate::replica::handle::Replica;
use crate::replica::members::{change, handshake};
use crate::replica::shared::Shared;
use crate::replica::snapshot::receive::Receiver;
use bytes::Bytes;
use raft_protocol::Message;
use std::sync::Arc;
use std::time::Duration;
use world::Boxed;
use world::clock::{now, timeout};
use world::net::{BoxFuture, Hello, Service};

/// Serves this replica alone on a port. A server that also has clients implements [`Service`]
/// itself, and forwards to this one what arrives on [`CHANNEL`].
impl<M: Machine> Service for Replica<M> {
    fn welcome(&self, peer: &Hello) -> Result<Hello, String> {
        Replica::welcome(self, peer)
    }

    fn closed(&self, peer: &Hello) {
        Replica::closed(self, peer);
    }

    fn mail(&self, peer: &Hello, channel: u8, body: Bytes) {
        if channel == CHANNEL {
            Replica::mail(self, peer, body);
        }
    }

    fn call(&self, peer: &Hello, channel: u8, deadline: Duration, body: Bytes) -> BoxFuture<Bytes> {
        match channel {
            CHANNEL => Replica::call(self, peer, deadline, body),
            _ => Box::pin(async { Bytes::new() }),
        }
    }
}

impl<M: Machine> Replica<M> {
    /// This member's hello. `to` is the (group, node) that is expected at the other end, if any.
    pub fn hello(&self, to: Option<(u64, u64)>) -> Hello {
        handshake::hello(&self.shared, to)
    }

    /// Checks the hello of a connection to this server; for [`Service::welcome`]. Returns the hello
    /// with which to answer, or why the connection is refused.
    pub fn welcome(&self, peer: &Hello) -> Result<Hello, String> {
        let own = handshake::welcome(&self.shared, peer)?;
        if handshake::on_record(&self.shared, peer) {
            let (from, boot) = (peer.node, peer.boot);
            self.shared.raft.send_or_drop(Event::Opened { from, boot });
        }
        Ok(own)
    }

    /// Takes in that a connection to this server has ended; for [`Service::closed`]. If the inbox
    /// is full, the death of a leader is noticed by the election timeout alone.
    pub fn closed(&self, peer: &Hello) {
        if handshake::on_record(&self.shared, peer) {
            self.shared.raft.send_or_drop(Event::Closed {
                from: peer.node,
                boot: peer.boot,
                way_back: peer.origin.way_back.clone(),
            });
        }
    }

    /// Takes a batch of messages that arrived on [`CHANNEL`]. It is dropped if the inbox is full,
    /// and if it is unreadable. The consensus core repeats what matters.
    pub fn mail(&self, peer: &Hello, body: Bytes) {
        take_mail(&self.shared, peer, &body);
    }

    /// Answers a call that arrived on [`CHANNEL`].
    pub fn call(&self, peer: &Hello, deadline: Duration, body: Bytes) -> BoxFuture<Bytes> {
        let shared = self.shared.clone();
        let receiver = self.receiver.clone();
        let peer = peer.clone();
        Box::pin(async move {
            if peer.group != Some(shared.options.group) || peer.node == 0 {
                return encode(&Answer::Refused(
                    "only members of the group may ask this".into(),
                ));
            }
            let answer = timeout(deadline, answer(&shared, &receiver, &peer, &body)).await;
            encode(&answer.unwrap_or_else(|_| Answer::Refused("time ran out".into())))
        })
    }
}

/// See [`Replica::mail`].
pub(super) fn take_mail(shared: &Shared, peer: &Hello, body: &[u8]) {
    if !handshake::on_record(shared, peer) {
        return;
    }
    // Reserve the space first, so that a batch without space costs no decoding.
    let Some(mut share) = shared.flow.reserve_messages(body.len()) else {
        return shared.measures.hit(Limit::RaftInbox);
    };
    match decode_messages(body) {
        Ok(MessageBatch {
            messages,
            short,
            unix_ms,
            echo_ms,
            capacity,
            pulse,
        }) => {
            if let Some(pulse) = pulse {
                shared.vitals.heard(peer.node, pulse, now());
            }
            if let Some(unix_ms) = unix_ms {
                let since = |echo| (world::clock::unix_ms().max(0) as u64).checked_sub(echo);
                let delay_ms = echo_ms.and_then(since);
                shared.clocks.report(peer.node, unix_ms, delay_ms, now());
            }
            shared.space.peer_reports(peer.node, short, capacity);
            // Messages may take more memory than their encoding.
            let bytes: usize = messages.iter().map(Message::size).sum();
            match shared
                .flow
                .reserve_messages(bytes.saturating_sub(body.len()))
            {
                Some(more) => share.merge(more),
                None => return shared.measures.hit(Limit::RaftInbox),
            }
            let event = Event::Messages {
                from: peer.node,
                messages,
                share,
                way_back: peer.origin.way_back.clone(),
            };
            if !shared.raft.send_or_drop(event) {
                shared.measures.hit(Limit::RaftInbox);
            }
        }
        Err(reason) => tracing::warn!(node = peer.node, %reason, "unreadable consensus mail"),
    }
}

/// Answers a call of another member.
fn answer<'a>(
    shared: &'a Arc<Shared>,
    receiver: &'a Receiver,
    peer: &'a Hello,
    body: &'a [u8],
) -> Boxed<'a, Answer> {
    Box::pin(async move {
        match decode::<Call>(body) {
            Ok(Call::Meet { disk }) => handshake::met(shared, peer, disk),
            Ok(Call::Describe) => change::describe(shared),
            Ok(Call::Admit(admission)) => {
                // In a task of its own: this call may be dropped, and the disk must finish.
                let shared = shared.clone();
                let admitted =
                    world::sync::spawn(async move { change::admitted(&shared, admission).await });
                let answer = admitted.await;
                answer.unwrap_or_else(|error| Answer::Refused(error.to_string()))
            }
            Ok(Call::Offer(_) | Call::OfferChanged(..) | Call::Chunk { .. })
                if !handshake::on_record(shared, peer) =>
            {
                Answer::Refused("not recorded yet: call again".into())
            }
            Ok(Call::Offer(offer)) => receiver.offer(shared, peer, offer).await,
            Ok(Call::OfferChanged(mut offer, membership)) => {
                offer.stamp.membership = membership;
                receiver.offer(shared, peer, offer).await
            }
            Ok(Call::Chunk {
                snapshot,
                number,
                data,
            }) => receiver.chunk(shared, peer, snapshot, number, data).await,
            Err(_) => Answer::Malformed,
        }
    })
}

//! Connections to the other members. The first takes all consensus messages, in their order. The
//! second takes snapshots, and copies of heartbeats while entries fill the first. A follower gets
//! either entries or a snapshot, so its heartbeats wait for neither. It answers on the connection
//! on which it has last heard its leader.

use super::backlog::Backlog;
use super::incoming::Incoming;
use super::pacing::Pacing;
use super::serving::take_mail;
use super::wire::{Sender, encode_messages};
use crate::replica::CHANNEL;
use crate::replica::members::handshake::link;
use crate::replica::shared::Shared;
use crate::replica::trace;
use bytes::Bytes;
use raft_protocol::{Envelope, Membership, Message, NodeId};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;
use world::clock::{Instant, now};
use world::net::{Link, WayBack};
use world::{Event, observe};

/// Messages to one peer are put into one batch, up to about this many bytes.
const BATCH_BYTES: usize = 1 << 20;

pub(crate) struct Peers {
    shared: Arc<Shared>,
    peers: BTreeMap<NodeId, Peer>,
    /// Whether the log named this member's address when that was last looked at.
    registered: bool,
    /// Whether this member led at the last flush.
    leads: bool,
    pacing: Pacing,
}

struct Peer {
    consensus: Link,
    second: Link,
    backlog: Backlog,
    incoming: Incoming<WayBack>,
    outbox: Vec<Message>,
    outbox_bytes: usize,
}

impl Peers {
    pub(crate) fn new(shared: Arc<Shared>) -> Peers {
        let mut peers = Peers {
            registered: shared.members.is_registered(),
            shared,
            peers: BTreeMap::new(),
            leads: false,
            pacing: Pacing::default(),
        };
        let others = peers.shared.members.others();
        peers.follow(&others, |_| false);
        peers
    }

    /// Ends all connections once the log names this member's address. Those that [`Peers::follow`]
    /// then makes say so in their hellos, also to a member that never gets that entry. A leader
    /// keeps its connections: it was elected, so it is reached.
    pub(crate) fn introduce_anew(&mut self, leads: bool) {
        let before = std::mem::replace(&mut self.registered, self.shared.members.is_registered());
        if self.registered && !before && !leads {
            self.peers.clear();
        }
    }

    /// Connects to these members, at these addresses. Ends the other connections, except for those
    /// that `stays` names.
    pub(crate) fn follow(
        &mut self,
        members: &BTreeMap<NodeId, String>,
        stays: impl Fn(NodeId) -> bool,
    ) {
        self.peers.retain(|node, peer| match members.get(node) {
            Some(address) => address == peer.consensus.target(),
            None => stays(*node),
        });
        let shared = &self.shared;
        for (node, address) in members {
            let peer = self.peers.entry(*node).or_insert_with(|| {
                let consensus = mail_link(shared, *node, address);
                // Followers send each other nothing until their leader has failed. Their first
                // requests for votes must not get lost then, so every pair of members keeps a
                // connection.
                consensus.keep();
                Peer {
                    consensus,
                    second: mail_link(shared, *node, address),
                    backlog: Backlog::default(),
                    incoming: Incoming::default(),
                    outbox: Vec::new(),
                    outbox_bytes: 0,
                }
            });
            // Over a long distance, connecting takes most of an election timeout.
            if self.leads && peer.consensus.is_connected() {
                peer.second.connect();
            }
        }
    }

    /// The connection for snapshots to a member.
    pub(crate) fn bulk(&self, to: NodeId) -> Option<Link> {
        self.peers.get(&to).map(|peer| peer.second.clone())
    }

    /// Whether there is a connection to a member. Its end shows that the member's process has
    /// ended. With a member that is cut off, it lasts for some time.
    pub(crate) fn is_connected(&self, to: NodeId) -> bool {
        let peer = self.peers.get(&to);
        peer.is_some_and(|peer| peer.consensus.is_connected())
    }

    /// Collects a message. [`Peers::flush`] sends it.
    pub(crate) fn push(&mut self, envelope: Envelope) {
        let Some(peer) = self.peers.get_mut(&envelope.to) else {
            return;
        };
        trace::promise(self.shared.site, envelope.to, &envelope.message);
        let bytes = envelope.message.size();
        if peer.outbox_bytes > 0 && peer.outbox_bytes + bytes > BATCH_BYTES {
            send(&self.shared, envelope.to, peer, false, &mut None, now());
        }
        peer.outbox_bytes += bytes;
        peer.outbox.push(envelope.message);
    }

    /// The connections that a member has made to this one.
    pub(crate) fn incoming(&mut self, from: NodeId) -> Option<&mut Incoming<WayBack>> {
        self.peers.get_mut(&from).map(|peer| &mut peer.incoming)
    }

    /// Takes in a message of a member.
    pub(crate) fn heard(&mut self, from: NodeId, message: &Message) {
        self.pacing.heard(from, message);
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.backlog.heard(message, now);
        }
    }

    /// Sends the collected messages: usually one batch per peer. Those to followers that a majority
    /// of the `led` members can spare may wait. Returns when they are due.
    pub(crate) fn flush(&mut self, led: Option<&Membership>, now: Instant) -> Option<Instant> {
        self.leads = led.is_some();
        self.pacing.lead(self.shared.options.node, led);
        let (mut last, mut due) = (None, None::<Instant>);
        let waiting = self
            .peers
            .iter_mut()
            .filter(|(_, peer)| !peer.outbox.is_empty());
        let mut waiting: SmallVec<_, 4> = waiting.collect();
        // How long a spare one may wait depends on what the others were sent.
        waiting.sort_by_key(|(to, _)| self.pacing.is_spare(**to));
        for (to, peer) in waiting {
            match self
                .pacing
                .held_until(*to, &peer.outbox, peer.outbox_bytes, now)
            {
                Some(until) => {
                    world::mark!("append: it waits for the next batch to a spare follower");
                    due = Some(due.map_or(until, |due| due.min(until)));
                }
                None => send(&self.shared, *to, peer, led.is_none(), &mut last, now),
            }
        }
        due
    }
}

/// A link to a member that takes in the messages that come back on it.
fn mail_link(shared: &Arc<Shared>, to: NodeId, address: &str) -> Link {
    let (link, taker) = (link(shared, to, address), shared.clone());
    link.take_mail(Arc::new(move |peer, channel, body| {
        if channel == CHANNEL {
            take_mail(&taker, peer, &body);
        }
    }));
    link
}

/// Messages, an echo, and their batch.
type Encoded = (Vec<Message>, Option<u64>, Bytes);

/// Sends a peer its collected messages. If the connection's queue is full, they are dropped: the
/// consensus core repeats what matters. Followers that keep up get the same, so `last` is used
/// again. For that a leader `echoes` no clocks.
fn send(
    shared: &Shared,
    to: NodeId,
    peer: &mut Peer,
    echoes: bool,
    last: &mut Option<Encoded>,
    now: Instant,
) {
    peer.outbox_bytes = 0;
    let messages = std::mem::take(&mut peer.outbox);
    let count = messages.len() as u64;
    // Only these follow a sign of life of that connection. Anything else might wait in a dead one.
    let answers = |one: &_| {
        matches!(
            one,
            Message::AppendReply { .. }
                | Message::HeartbeatReply { .. }
                | Message::LeaseGrant { .. }
        )
    };
    let goes_back = messages.iter().any(answers);
    let echo_ms = echoes.then(|| shared.clocks.last_of(to)).flatten();
    let sender = || Sender {
        short: shared.short_disk(now),
        unix_ms: u64::try_from(world::clock::unix_ms()).ok(),
        echo_ms,
        capacity: shared.space.capacity(),
        pulse: Some(shared.vitals.own()),
    };
    let copies = peer.backlog.sent(&messages, now);
    // A leader that cannot send entries must not keep its followers from an election.
    if !copies.is_empty() && peer.consensus.is_connected() {
        world::mark!("mail: a copy overtakes the entries of a full connection");
        peer.second
            .mail(CHANNEL, encode_messages(&copies, sender()));
    }
    last.take_if(|(sent, echoed, _)| *echoed != echo_ms || *sent != messages);
    let (.., batch) = last.get_or_insert_with(|| {
        let batch = encode_messages(&messages, sender());
        (messages, echo_ms, batch)
    });
    let went_back = goes_back && peer.incoming.latest().mail(CHANNEL, batch.clone());
    if went_back {
        world::mark!("mail: an answer takes the connection of its question");
    }
    let queued = went_back || peer.consensus.mail(CHANNEL, batch.clone());
    if !queued && peer.consensus.is_connected() {
        shared.measures.hit(crate::measure::Limit::RaftOutbox);
    }
    let event = Event::Send {
        to,
        messages: count,
        queued,
    };
    observe(shared.site, event);
}

//! The wire format between replicas of one group, on [`CHANNEL`](crate::replica::CHANNEL): batches
//! of consensus messages, and calls with answers. Also the envelope of commands in the log.
//!
//! The encoding is postcard, so the order of variants and fields is the format. New variants go at
//! the end.

use crate::replica::health::Pulse;
use crate::store::Stamp;
use bytes::Bytes;
use raft_protocol::{DiskId, Index, Membership, Message, NodeId, Payload, Term};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use world::codec::try_decode;

/// First byte of a batch. Its items follow, each behind its length (u32, little endian), so that a
/// reader can skip one of an unknown kind.
///
/// Before the messages come the items that describe the sender. One of kind [`SHORT`] or [`FULL`]
/// has the free bytes of its disk, one of kind [`CLOCK`] its time of day, one of kind [`CAPACITY`]
/// what its disk holds, one of kind [`PULSE`] how that is, and one of kind [`ECHO`] the receiver's
/// last time of day.
const BATCH: u8 = 1;
/// The sender's disk is nearly full. This is in the place of a message's kind; the kinds of
/// consensus messages count up from 0 and will never get this far.
const FULL: u8 = 127;
/// The sender's disk is short.
const SHORT: u8 = 126;
/// The sender's time of day, milliseconds since 1970.
const CLOCK: u8 = 125;
/// The live bytes that the sender's disk can hold.
const CAPACITY: u8 = 124;
/// The sender's [`Pulse`].
const PULSE: u8 = 123;
/// The last [`CLOCK`] that the sender has had from the receiver.
const ECHO: u8 = 122;

/// A decoded batch.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct MessageBatch {
    /// Consensus messages, in order.
    pub(crate) messages: Vec<Message>,
    /// The free bytes of the sender's disk, if that is short.
    pub(crate) short: Option<u64>,
    /// The sender's time of day, milliseconds since 1970.
    pub(crate) unix_ms: Option<u64>,
    /// The last time of day that the sender has had from the receiver.
    pub(crate) echo_ms: Option<u64>,
    /// The live bytes that the sender's disk can hold.
    pub(crate) capacity: Option<u64>,
    /// How that disk is.
    pub(crate) pulse: Option<Pulse>,
}

/// What a batch tells of its sender.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sender {
    /// Its disk, if that is short.
    pub(crate) short: Option<ShortDisk>,
    /// Its time of day, milliseconds since 1970.
    pub(crate) unix_ms: Option<u64>,
    /// The last time of day that it has had from the receiver.
    pub(crate) echo_ms: Option<u64>,
    /// The live bytes that its disk can hold.
    pub(crate) capacity: Option<u64>,
    /// How that disk is.
    pub(crate) pulse: Option<Pulse>,
}

/// The state of a disk that is short.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShortDisk {
    /// Free bytes.
    pub(crate) free: u64,
    /// Whether it is nearly full.
    pub(crate) full: bool,
}

/// Encodes consensus messages for a peer.
pub(crate) fn encode_messages(messages: &[Message], sender: Sender) -> Bytes {
    let mut body = Vec::with_capacity(96 + messages.iter().map(Message::size).sum::<usize>());
    body.push(BATCH);
    if let Some(ShortDisk { free, full }) = sender.short {
        let kind = if full { FULL } else { SHORT };
        with_length(&mut body, &(kind, free));
    }
    for (kind, number) in [
        (CLOCK, sender.unix_ms),
        (CAPACITY, sender.capacity),
        (ECHO, sender.echo_ms),
    ] {
        if let Some(number) = number {
            with_length(&mut body, &(kind, number));
        }
    }
    if let Some(pulse) = sender.pulse {
        with_length(&mut body, &(PULSE, pulse));
    }
    for message in messages {
        with_length(&mut body, message);
    }
    body.into()
}

fn with_length<T: Serialize>(body: &mut Vec<u8>, item: &T) {
    let start = body.len();
    body.extend_from_slice(&[0; 4]);
    *body = postcard::serialize_with_flavor(item, std::mem::take(body))
        .expect("messages are plain data");
    let length = (body.len() - start - 4) as u32;
    body[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

/// Decodes a batch, without messages of unknown kinds. The error says why it is unreadable.
pub(crate) fn decode_messages(body: &[u8]) -> Result<MessageBatch, String> {
    match body.split_first() {
        Some((&BATCH, mut rest)) => {
            let mut batch = MessageBatch::default();
            while !rest.is_empty() {
                let (length, behind) = rest.split_first_chunk().ok_or("it ends in a length")?;
                let length = u32::from_le_bytes(*length) as usize;
                let message = behind.split_at_checked(length);
                let (message, behind) = message.ok_or("it ends in a message")?;
                let number = || try_decode::<(u8, u64)>(message).ok().map(|(_, n)| n);
                match message.first() {
                    Some(&(FULL | SHORT)) => batch.short = number(),
                    Some(&CLOCK) => batch.unix_ms = number(),
                    Some(&ECHO) => batch.echo_ms = number(),
                    Some(&CAPACITY) => batch.capacity = number(),
                    Some(&PULSE) => batch.pulse = try_decode(&message[1..]).ok(),
                    _ => match try_decode(message) {
                        Ok(message) => batch.messages.push(message),
                        Err(_) => world::mark!("mail: a message of an unknown kind is left out"),
                    },
                }
                rest = behind;
            }
            Ok(batch)
        }
        Some((form, _)) => Err(format!("there is no mail of form {form}")),
        None => Err("it is empty".to_owned()),
    }
}

/// A request to another member.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Call {
    /// Asks whether the callee knows this start of the caller's disk. The callee records it durably
    /// before it answers [`Answer::Met`].
    Meet {
        /// The caller's disk.
        disk: DiskId,
    },
    /// A leader offers a snapshot.
    Offer(Offer),
    /// One chunk of an accepted offer. Chunks arrive in order.
    Chunk {
        /// Id of the snapshot.
        snapshot: u128,
        /// Its number, from 0.
        number: u64,
        /// The encoded rows.
        data: Bytes,
    },
    /// A leader offers a snapshot whose membership was changed. The offer itself has none.
    OfferChanged(Offer, Membership),
    /// Asks a server at an address who it is.
    Describe,
    /// A leader tells a server that its admission is committed.
    Admit(Admission),
}

/// An offer of a snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Offer {
    /// The leader's term.
    pub(crate) term: Term,
    /// What the snapshot covers.
    pub(crate) stamp: Stamp,
    /// Id of the snapshot on the sender's disk.
    pub(crate) snapshot: u128,
    /// Number of chunks.
    pub(crate) chunks: u64,
}

impl Offer {
    /// The call that makes this offer.
    pub(crate) fn call(mut self) -> Call {
        let (stamp, membership) = self.stamp.split();
        self.stamp = stamp;
        match membership {
            None => Call::Offer(self),
            Some(membership) => Call::OfferChanged(self, membership),
        }
    }
}

/// What a server needs to know to become a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Admission {
    /// The disk that was admitted.
    pub(crate) disk: DiskId,
    /// Its number in the group.
    pub(crate) node: NodeId,
    /// The initial members of the group, with their disks. The log does not name them.
    pub(crate) initial: BTreeMap<NodeId, DiskId>,
    /// Where the present members are reached.
    pub(crate) addresses: BTreeMap<NodeId, String>,
    /// The era of the group: it rises when the group continues without a majority.
    pub(crate) era: u64,
}

/// The answer to a [`Call`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// To [`Call::Meet`]: the caller's start is recorded durably, and the caller was never met with
    /// another disk.
    Met {
        /// The disk of the callee.
        disk: DiskId,
    },
    /// The request is refused, for this reason.
    Refused(String),
    /// The receiver of a snapshot wants this chunk next. After an interruption it is not always the
    /// first.
    Want(u64),
    /// The receiver has applied this index, which the snapshot does not exceed.
    Installed(Index),
    /// The request could not be read.
    Malformed,
    /// To [`Call::Describe`].
    Described {
        /// The disk of the callee.
        disk: DiskId,
        /// Its number in the group, if it is a member. Its disk then has votes and entries that
        /// count for this number, so it cannot get another one.
        member: Option<NodeId>,
    },
    /// To [`Call::Admit`]: it is recorded durably, and the server starts as a member.
    Admitted,
}

/// Encodes a call or an answer. That cannot fail for these types.
pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    postcard::to_vec(value).map(Bytes::from).unwrap_or_default()
}

/// Decodes a call, an answer or a message. The error says why it is unreadable.
pub(crate) fn decode<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Result<T, String> {
    try_decode(bytes).map_err(|e| e.to_string())
}

/// First byte of the envelope around a command in the log: its format.
const COMMAND_V1: u8 = 1;

/// Length of the envelope: the format, and the log time in milliseconds (u64, little endian).
pub(crate) const ENVELOPE: usize = 9;

/// Puts a command into its envelope. The log time is 0 until the leader sets it with [`stamp`].
pub(crate) fn wrap(command: &[u8]) -> Payload {
    wrap_with(command.len(), |place| place.copy_from_slice(command))
}

/// Like [`wrap`], for a command of `length` bytes that `write` puts in its place.
pub(crate) fn wrap_with(length: usize, write: impl FnOnce(&mut [u8])) -> Payload {
    // The command stays in this allocation until it is in the log.
    let mut payload: Arc<[u8]> = std::iter::repeat_n(0, ENVELOPE + length).collect();
    let bytes = Arc::make_mut(&mut payload);
    bytes[0] = COMMAND_V1;
    write(&mut bytes[ENVELOPE..]);
    Payload(payload)
}

/// Sets the log time of a wrapped command.
pub(crate) fn stamp(payload: &mut Payload, time_ms: u64) {
    Arc::make_mut(&mut payload.0)[1..ENVELOPE].copy_from_slice(&time_ms.to_le_bytes());
}

/// The log time and the command in an envelope; `None` if its format is unknown.
pub(crate) fn unwrap(payload: &[u8]) -> Option<(u64, &[u8])> {
    let (&[COMMAND_V1, ref time @ ..], command) = payload.split_first_chunk::<ENVELOPE>()? else {
        return None;
    };
    Some((u64::from_le_bytes(*time), command))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn votes() -> Vec<Message> {
        let reply = |term| Message::VoteReply {
            term,
            granted: true,
        };
        vec![reply(300), reply(5)]
    }

    fn batch_of(messages: Vec<Message>) -> MessageBatch {
        MessageBatch {
            messages,
            ..MessageBatch::default()
        }
    }

    #[test]
    fn a_short_disk_is_reported_before_the_messages() {
        for (full, kind) in [(true, 127), (false, 126)] {
            let sender = Sender {
                short: Some(ShortDisk { free: 300, full }),
                ..Sender::default()
            };
            let batch = encode_messages(&votes(), sender);
            let front = [1, 3, 0, 0, 0, kind, 0xac, 2];
            assert_eq!(batch[..8], front);
            assert!(decode::<Message>(&front[5..]).is_err());
            let short = MessageBatch {
                short: Some(300),
                ..batch_of(votes())
            };
            assert_eq!(decode_messages(&batch), Ok(short));
        }
    }

    #[test]
    fn time_of_day_and_capacity_are_items_that_are_no_messages() {
        let sender = Sender {
            unix_ms: Some(300),
            capacity: Some(9),
            echo_ms: Some(7),
            ..Sender::default()
        };
        let batch = encode_messages(&votes(), sender);
        let front = [1, 3, 0, 0, 0, 125, 0xac, 2, 2, 0, 0, 0, 124, 9];
        assert_eq!(batch[..14], front);
        assert!(decode::<Message>(&batch[5..8]).is_err());
        assert!(decode::<Message>(&batch[12..14]).is_err());
        assert_eq!(batch[14..20], [2, 0, 0, 0, 122, 7]);
        assert!(decode::<Message>(&batch[18..20]).is_err());
        let read = decode_messages(&batch).expect("its own batch");
        assert_eq!(read.messages, votes());
        assert_eq!((read.unix_ms, read.capacity), (Some(300), Some(9)));
        assert_eq!(read.echo_ms, Some(7));
    }

    #[test]
    fn a_pulse_is_an_item_that_is_no_message() {
        let pulse = Some(Pulse {
            ailment: Some(raft_api::Ailment::Slow),
            is_full: false,
            live_bytes: 7,
            sync_us: Some(8),
            usual_us: Some(9),
            probes: true,
        });
        let sender = Sender {
            pulse,
            ..Sender::default()
        };
        let batch = encode_messages(&votes(), sender);
        assert_eq!(
            batch[..15],
            [1, 10, 0, 0, 0, 123, 1, 2, 0, 7, 1, 8, 1, 9, 1]
        );
        assert!(decode::<Message>(&batch[5..15]).is_err());
        let read = decode_messages(&batch).expect("its own batch");
        assert_eq!((read.messages, read.pulse), (votes(), pulse));
    }

    #[test]
    fn a_batch_keeps_its_bytes() {
        let golden = [1, 4, 0, 0, 0, 3, 0xac, 2, 1, 3, 0, 0, 0, 3, 5, 1];
        assert_eq!(encode_messages(&votes(), Sender::default())[..], golden);
        assert_eq!(decode_messages(&golden), Ok(batch_of(votes())));
    }

    /// A newer build may send a message that this one does not know. The others are still read.
    #[test]
    fn one_unknown_message_leaves_the_others() {
        let mixed = [
            &encode_messages(&votes()[..1], Sender::default())[..],
            &[3, 0, 0, 0, 200, 1, 7],
            &encode_messages(&votes()[1..], Sender::default())[1..],
        ];
        assert_eq!(decode_messages(&mixed.concat()), Ok(batch_of(votes())));
    }

    #[test]
    fn a_bad_batch_is_refused_with_a_reason() {
        let bad = [
            &[][..],
            &[2, 0],
            &[1, 5, 0, 0],
            &[1, 5, 0, 0, 0, 3, 1],
            &[0, 9],
        ];
        for body in bad {
            assert!(decode_messages(body).is_err(), "{body:?}");
        }
        let all = encode_messages(&votes(), Sender::default());
        let whole = [1, 9, all.len()];
        for cut in 0..all.len() {
            assert_eq!(
                decode_messages(&all[..cut]).is_ok(),
                whole.contains(&cut),
                "{cut}"
            );
        }
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(&encode(&Call::Meet { disk: 5 })[..], [0, 5]);
        assert_eq!(&encode(&Answer::Want(3))[..], [2, 3]);
        assert_eq!(&encode(&Answer::Malformed)[..], [4]);
        assert_eq!(&encode(&Call::Describe)[..], [4]);
        let admission = Admission {
            disk: 9,
            node: 4,
            initial: [(1, 5)].into(),
            addresses: [(1, "a:1".to_owned())].into(),
            era: 2,
        };
        let golden = *b"\x05\x09\x04\x01\x01\x05\x01\x01\x03a:1\x02";
        assert_eq!(encode(&Call::Admit(admission))[..], golden);
        let member = Some(3);
        let described = encode(&Answer::Described { disk: 9, member });
        assert_eq!(described[..], [5, 9, 1, 3]);
        assert_eq!(&encode(&Answer::Admitted)[..], [6]);
        let mut payload = wrap(b"x");
        stamp(&mut payload, 0x0102);
        assert_eq!(payload.0[..], [1, 2, 1, 0, 0, 0, 0, 0, 0, b'x']);
    }

    #[test]
    fn commands_come_back_as_wrapped() {
        let mut payload = wrap(b"abc");
        assert_eq!(unwrap(&payload.0), Some((0, &b"abc"[..])));
        stamp(&mut payload, 77);
        assert_eq!(unwrap(&payload.0), Some((77, &b"abc"[..])));
        assert_eq!(unwrap(b"short"), None);
        assert_eq!(unwrap(&[9; 12]), None, "an unknown format");
    }
}

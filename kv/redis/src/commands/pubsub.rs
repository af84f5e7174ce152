//! Channels. `PUBLISH` is a write whose key is the channel; the server keeps the subscribers.

use super::FamilyWrite;
use super::base::action::{Local, Pubsub, Remote};
use super::base::arguments::{Call, Parsed};
use super::base::operation::Level;
use super::base::row::{Command, command};
use crate::channels::{Kind, Message};
use crate::{Op, Write};

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("psubscribe", -2, "pubsub noscript loading stale", (0, 0, 0), "pubsub slow", "2.0.0", "pubsub", "Receive the messages of all channels that match")
        .remote(Remote::Pubsub(Pubsub::Subscribe(Kind::Pattern))),
    command("publish", 3, "pubsub loading stale fast", (0, 0, 0), "pubsub fast", "2.0.0", "pubsub", "Send a message to the subscribers of a channel")
        .like("~: C m")
        .parsed(Level(3), |call| publish(call, false)),
    command("pubsub", -2, "", (0, 0, 0), "slow", "2.8.0", "pubsub", "Ask who has subscribed")
        .container(PUBSUB),
    command("punsubscribe", -1, "pubsub noscript loading stale", (0, 0, 0), "pubsub slow", "2.0.0", "pubsub", "Give up patterns")
        .remote(Remote::Pubsub(Pubsub::Unsubscribe(Kind::Pattern))),
    command("spublish", 3, "pubsub loading stale fast", (1, 1, 1), "pubsub fast", "7.0.0", "pubsub", "Send a message to the subscribers of a shard channel")
        .like("~: C m")
        .using(&["not_key"])
        .parsed(Level(3), |call| publish(call, true)),
    command("ssubscribe", -2, "pubsub noscript loading stale", (1, -1, 1), "pubsub slow", "7.0.0", "pubsub", "Receive the messages of shard channels")
        .using(&["not_key"])
        .remote(Remote::Pubsub(Pubsub::Subscribe(Kind::Sharded))),
    command("subscribe", -2, "pubsub noscript loading stale", (0, 0, 0), "pubsub slow", "2.0.0", "pubsub", "Receive the messages of channels")
        .remote(Remote::Pubsub(Pubsub::Subscribe(Kind::Channel))),
    command("sunsubscribe", -1, "pubsub noscript loading stale", (1, -1, 1), "pubsub slow", "7.0.0", "pubsub", "Give up shard channels")
        .using(&["not_key"])
        .remote(Remote::Pubsub(Pubsub::Unsubscribe(Kind::Sharded))),
    command("unsubscribe", -1, "pubsub noscript loading stale", (0, 0, 0), "pubsub slow", "2.0.0", "pubsub", "Give up channels")
        .remote(Remote::Pubsub(Pubsub::Unsubscribe(Kind::Channel))),
];

#[rustfmt::skip]
const PUBSUB: &[Command] = &[
    command("pubsub|channels", -2, "pubsub loading stale", (0, 0, 0), "pubsub slow", "2.8.0", "pubsub", "List the channels that have subscribers")
        .remote(Remote::Pubsub(Pubsub::Channels(Kind::Channel))),
    command("pubsub|help", 2, "loading stale", (0, 0, 0), "slow", "6.2.0", "pubsub", "List the subcommands")
        .local(Local::Help),
    command("pubsub|numpat", 2, "pubsub loading stale", (0, 0, 0), "pubsub slow", "2.8.0", "pubsub", "Count the different patterns")
        .remote(Remote::Pubsub(Pubsub::Patterns)),
    command("pubsub|numsub", -2, "pubsub loading stale", (0, 0, 0), "pubsub slow", "2.8.0", "pubsub", "Count the subscribers of channels")
        .remote(Remote::Pubsub(Pubsub::Subscribers(Kind::Channel))),
    command("pubsub|shardchannels", -2, "pubsub loading stale", (0, 0, 0), "pubsub slow", "7.0.0", "pubsub", "List the shard channels that have subscribers")
        .remote(Remote::Pubsub(Pubsub::Channels(Kind::Sharded))),
    command("pubsub|shardnumsub", -2, "pubsub loading stale", (0, 0, 0), "pubsub slow", "7.0.0", "pubsub", "Count the subscribers of shard channels")
        .remote(Remote::Pubsub(Pubsub::Subscribers(Kind::Sharded))),
];

/// The write of this family, which travels in [`Write::Family`].
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Writes {
    /// See [`Message`].
    Message(Message),
}

impl From<Message> for Op {
    fn from(message: Message) -> Op {
        Op::Write(Write::Family(FamilyWrite::Pubsub(Writes::Message(message))))
    }
}

fn publish(Call { args, .. }: Call, sharded: bool) -> Parsed<Op> {
    let (channel, payload) = (args[0].clone(), args[1].clone());
    Ok(Op::from(Message {
        channel,
        payload,
        sharded,
    }))
}

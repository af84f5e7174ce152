//! Commands about the connection itself.

use super::base::action::{Client, Control, Local};
use super::base::arguments::{syntax_error, wrong_number};
use super::base::row::{Command, command};
use crate::Reply;
use bytes::Bytes;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("auth", -2, "noscript loading stale fast no_auth allow_busy", (0, 0, 0), "fast connection", "1.0.0", "connection", "Authenticate to the server")
        .local(Local::Auth),
    command("client", -2, "", (0, 0, 0), "slow", "2.4.0", "connection", "A container for client connection commands")
        .container(CLIENT),
    command("echo", 2, "loading stale fast", (0, 0, 0), "fast connection", "1.0.0", "connection", "Echo the given string")
        .answered(|args| Reply::Bulk(args[0].clone())),
    command("hello", -1, "noscript loading stale fast no_auth allow_busy", (0, 0, 0), "fast connection", "6.0.0", "connection", "Handshake with Redis")
        .local(Local::Hello),
    command("ping", -1, "fast", (0, 0, 0), "fast connection", "1.0.0", "connection", "Ping the server")
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .answered(ping),
    command("quit", -1, "noscript loading stale fast no_auth allow_busy", (0, 0, 0), "fast connection", "1.0.0", "connection", "Close the connection")
        .control(Control::Quit),
    command("reset", 1, "noscript loading stale fast no_auth allow_busy", (0, 0, 0), "fast connection", "6.2.0", "connection", "Reset the connection")
        .control(Control::Reset),
    command("select", 2, "loading stale fast", (0, 0, 0), "fast connection", "1.0.0", "connection", "Change the selected database for the current connection")
        .local(Local::Select),
    command("wait", 3, "", (0, 0, 0), "slow connection", "3.0.0", "generic", "Wait for the synchronous replication of all the write commands sent in the context of the current connection")
        .tips("request_policy:all_shards response_policy:agg_min")
        .local(Local::Wait),
    command("waitaof", 4, "", (0, 0, 0), "slow connection", "7.2.0", "generic", "Count the disks that are sure to have the connection's writes")
        .tips("request_policy:all_shards response_policy:agg_min")
        .local(Local::WaitAof),
];

#[rustfmt::skip]
const CLIENT: &[Command] = &[
    command("client|caching", 3, "noscript loading stale", (0, 0, 0), "slow connection", "6.0.0", "connection", "Say whether the next command is tracked")
        .local(Local::Client(Client::Caching)),
    command("client|capa", -3, "noscript loading stale", (0, 0, 0), "slow connection", "", "connection", "Accepted, without effect")
        .answered(|_| Reply::ok()),
    command("client|getname", 2, "noscript loading stale", (0, 0, 0), "slow connection", "2.6.9", "connection", "Get the connection's name")
        .local(Local::Client(Client::GetName)),
    command("client|getredir", 2, "noscript loading stale", (0, 0, 0), "slow connection", "6.0.0", "connection", "Name the connection that gets the invalidations")
        .local(Local::Client(Client::GetRedir)),
    command("client|help", 2, "loading stale", (0, 0, 0), "slow connection", "5.0.0", "connection", "List the subcommands")
        .local(Local::Help),
    command("client|id", 2, "noscript loading stale", (0, 0, 0), "slow connection", "5.0.0", "connection", "Get the connection's number")
        .local(Local::Client(Client::Id)),
    command("client|info", 2, "noscript loading stale", (0, 0, 0), "slow connection", "6.2.0", "connection", "Describe this connection")
        .tips("nondeterministic_output")
        .local(Local::Client(Client::Info)),
    command("client|kill", -3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous connection", "2.4.0", "connection", "Close the connections of this port that match")
        .local(Local::Client(Client::Kill)),
    command("client|list", -2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous connection", "2.4.0", "connection", "Describe the connections of this port")
        .tips("nondeterministic_output")
        .local(Local::Client(Client::List)),
    command("client|no-evict", 3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous connection", "7.0.0", "connection", "Accepted, without effect")
        .answered(on_or_off),
    command("client|no-touch", 3, "noscript loading stale", (0, 0, 0), "slow connection", "7.2.0", "connection", "Accepted, without effect")
        .answered(on_or_off),
    command("client|reply", 3, "noscript loading stale", (0, 0, 0), "slow connection", "3.2.0", "connection", "Turn replies on or off, or skip one")
        .local(Local::Client(Client::Reply)),
    command("client|setinfo", 4, "noscript loading stale", (0, 0, 0), "slow connection", "7.2.0", "connection", "Name the client's library and its version")
        .local(Local::Client(Client::SetInfo)),
    command("client|setname", 3, "noscript loading stale", (0, 0, 0), "slow connection", "2.6.9", "connection", "Name the connection")
        .local(Local::Client(Client::SetName)),
    command("client|tracking", -3, "noscript loading stale", (0, 0, 0), "slow connection", "6.0.0", "connection", "Ask for invalidations of the keys that the client caches")
        .local(Local::Client(Client::Tracking)),
    command("client|trackinginfo", 2, "noscript loading stale", (0, 0, 0), "slow connection", "6.2.0", "connection", "Describe the tracking of this connection")
        .local(Local::Client(Client::TrackingInfo)),
    command("client|unblock", -3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous connection", "5.0.0", "connection", "End the wait of a blocked connection")
        .local(Local::Client(Client::Unblock)),
    command("client|unpause", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous connection", "6.2.0", "connection", "Accepted: no client is ever paused")
        .answered(|_| Reply::ok()),
];

fn ping(args: &[Bytes]) -> Reply {
    match args {
        [] => Reply::Simple("PONG".into()),
        [text] => Reply::Bulk(text.clone()),
        _ => wrong_number("ping"),
    }
}

fn on_or_off(args: &[Bytes]) -> Reply {
    match &args[0].to_ascii_lowercase()[..] {
        b"on" | b"off" => Reply::ok(),
        _ => syntax_error(),
    }
}

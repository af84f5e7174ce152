//! Commands about the server, and those that tools send although it has nothing for them.

use super::base::action::{InTransaction, Instrument, Local, Query, Remote};
use super::base::row::{Command, command};
use crate::Reply;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("bgrewriteaof", 1, "admin noscript no_async_loading", (0, 0, 0), "admin slow dangerous", "1.0.0", "server", "Accepted: the log is compacted all the time")
        .answered(|_| Reply::Simple("Background append only file rewriting started".into())),
    command("bgsave", -1, "admin noscript no_async_loading", (0, 0, 0), "admin slow dangerous", "1.0.0", "server", "Accepted: every write is on disk")
        .answered(|_| Reply::Simple("Background saving started".into())),
    command("command", -1, "loading stale", (0, 0, 0), "slow connection", "2.8.13", "server", "Get array of Redis command details")
        .tips("nondeterministic_output_order")
        .local(Local::Command(Query::All)).with_subcommands(COMMAND),
    command("config", -2, "", (0, 0, 0), "slow", "2.0.0", "server", "A container for server configuration commands")
        .container(CONFIG),
    command("debug", -2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "1.0.0", "server", "A container for debugging commands")
        .answered(|_| Reply::error("DEBUG command not allowed")),
    command("info", -1, "loading stale", (0, 0, 0), "slow dangerous", "1.0.0", "server", "Get information and statistics about the server")
        .tips("nondeterministic_output request_policy:all_shards response_policy:special")
        .remote(Remote::Info),
    command("lastsave", 1, "loading stale fast", (0, 0, 0), "admin fast dangerous", "1.0.0", "server", "Get the UNIX time stamp of the last successful save to disk")
        .tips("nondeterministic_output")
        .local(Local::LastSave),
    command("latency", -2, "", (0, 0, 0), "slow", "2.8.13", "server", "A container for latency diagnostics commands")
        .container(LATENCY),
    command("lolwut", -1, "readonly fast", (0, 0, 0), "read fast", "5.0.0", "server", "Display some computer art and the Redis version")
        .answered(|_| Reply::Text(format!("Holdfast {}, with the commands of Redis ver. 7 and later\n", env!("CARGO_PKG_VERSION")))),
    command("module", -2, "", (0, 0, 0), "slow", "4.0.0", "server", "A container for module commands")
        .container(MODULE),
    command("monitor", 1, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "1.0.0", "server", "Show each command that arrives at this port")
        .local(Local::Monitor).between_multi_and_exec(InTransaction::Refused),
    command("replicaof", 3, "admin noscript stale no_async_loading", (0, 0, 0), "admin slow dangerous", "5.0.0", "server", "NO ONE is accepted: no server follows a Redis")
        .answered(follow),
    command("role", 1, "noscript loading stale fast", (0, 0, 0), "admin fast dangerous", "2.8.12", "server", "Say whether this server leads its group")
        .remote(Remote::Role),
    command("save", 1, "admin noscript no_async_loading no_multi", (0, 0, 0), "admin slow dangerous", "1.0.0", "server", "Accepted: every write is on disk")
        .answered(|_| Reply::ok())
        .between_multi_and_exec(InTransaction::Refused),
    command("shutdown", -1, "admin noscript loading stale no_multi allow_busy", (0, 0, 0), "admin slow dangerous", "1.0.0", "server", "Refused: a signal stops a server")
        .answered(|_| Reply::error("SHUTDOWN is not supported: send the server SIGTERM"))
        .between_multi_and_exec(InTransaction::Refused),
    command("slaveof", 3, "admin noscript stale no_async_loading", (0, 0, 0), "admin slow dangerous", "1.0.0", "server", "The older name of REPLICAOF")
        .answered(follow),
    command("slowlog", -2, "", (0, 0, 0), "slow", "2.2.12", "server", "A container for slow log commands")
        .container(SLOWLOG),
    command("time", 1, "loading stale fast", (0, 0, 0), "fast", "2.6.0", "server", "Return the current server time")
        .tips("nondeterministic_output")
        .local(Local::Time),
];

fn follow(args: &[bytes::Bytes]) -> Reply {
    match args[0].eq_ignore_ascii_case(b"no") && args[1].eq_ignore_ascii_case(b"one") {
        true => Reply::ok(),
        false => Reply::error("a server cannot follow a Redis: 'kvctl import' copies its keys"),
    }
}

#[rustfmt::skip]
const COMMAND: &[Command] = &[
    command("command|count", 2, "loading stale", (0, 0, 0), "slow connection", "2.8.13", "server", "Count the commands")
        .local(Local::Command(Query::Count)),
    command("command|docs", -2, "loading stale", (0, 0, 0), "slow connection", "7.0.0", "server", "Say what commands do")
        .tips("nondeterministic_output_order")
        .local(Local::Command(Query::Docs)),
    command("command|getkeys", -3, "loading stale", (0, 0, 0), "slow connection", "2.8.13", "server", "Find the keys among a command's arguments")
        .local(Local::Command(Query::GetKeys)),
    command("command|getkeysandflags", -3, "loading stale", (0, 0, 0), "slow connection", "7.0.0", "server", "Find the keys among a command's arguments, and what it does with each")
        .local(Local::Command(Query::GetKeysAndFlags)),
    command("command|help", 2, "loading stale", (0, 0, 0), "slow connection", "5.0.0", "server", "List the subcommands")
        .local(Local::Help),
    command("command|info", -2, "loading stale", (0, 0, 0), "slow connection", "2.8.13", "server", "Describe the arguments and flags of commands")
        .tips("nondeterministic_output_order")
        .local(Local::Command(Query::Info)),
    command("command|list", -2, "loading stale", (0, 0, 0), "slow connection", "7.0.0", "server", "List the names of commands and subcommands")
        .tips("nondeterministic_output_order")
        .local(Local::Command(Query::List)),
];

#[rustfmt::skip]
const CONFIG: &[Command] = &[
    command("config|get", -3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.0.0", "server", "Get the settings that match")
        .local(Local::ConfigGet),
    command("config|help", 2, "loading stale", (0, 0, 0), "slow", "5.0.0", "server", "List the subcommands")
        .local(Local::Help),
    command("config|resetstat", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.0.0", "server", "Reset the counts of INFO")
        .local(Local::ResetStat),
    command("config|rewrite", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.8.0", "server", "Always an error: a server does not write its settings")
        .answered(|_| Reply::error("The server is running without a config file that it may rewrite: its settings are its flags")),
    command("config|set", -4, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.0.0", "server", "Change the settings of eviction, notifications, tracking, SLOWLOG and LATENCY")
        .tips("request_policy:all_nodes response_policy:all_succeeded")
        .local(Local::Instrument(Instrument::ConfigSet)),
];

#[rustfmt::skip]
const LATENCY: &[Command] = &[
    command("latency|doctor", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.8.13", "server", "Describe the spikes in words")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special")
        .local(Local::Instrument(Instrument::LatencyDoctor)),
    command("latency|graph", 3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.8.13", "server", "Draw the spikes of an event")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special")
        .local(Local::Instrument(Instrument::LatencyGraph)),
    command("latency|help", 2, "loading stale", (0, 0, 0), "slow", "2.8.13", "server", "List the subcommands")
        .local(Local::Help),
    command("latency|histogram", -2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "7.0.0", "server", "Get the distribution of the times of commands")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special")
        .local(Local::Instrument(Instrument::LatencyHistogram)),
    command("latency|history", 3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.8.13", "server", "List the spikes of an event")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special")
        .local(Local::Instrument(Instrument::LatencyHistory)),
    command("latency|latest", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.8.13", "server", "Get the latest spike of each event")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special")
        .local(Local::Instrument(Instrument::LatencyLatest)),
    command("latency|reset", -2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.8.13", "server", "Forget the spikes of some events, or of all")
        .tips("request_policy:all_nodes response_policy:all_succeeded")
        .local(Local::Instrument(Instrument::LatencyReset)),
];

#[rustfmt::skip]
const MODULE: &[Command] = &[
    command("module|help", 2, "loading stale", (0, 0, 0), "slow", "5.0.0", "server", "List the subcommands")
        .local(Local::Help),
    command("module|list", 2, "admin noscript", (0, 0, 0), "admin slow dangerous", "4.0.0", "server", "List the modules of Redis whose commands are built in")
        .tips("nondeterministic_output_order")
        .answered(|_| modules()),
];

/// The modules of Redis whose commands are built in, with their versions. Libraries ask for them.
pub const MODULES: [(&str, i64); 2] = [("ReJSON", 20803), ("search", 21005)];

/// What `MODULE LIST` and `HELLO` say of those.
pub fn modules() -> Reply {
    let module = |(name, version)| {
        let fields = [
            ("name", Reply::bulk(name)),
            ("ver", Reply::Integer(version)),
            ("path", Reply::bulk("")),
            ("args", Reply::Array(Vec::new())),
        ];
        Reply::Map(
            fields
                .map(|(name, value)| (Reply::bulk(name), value))
                .into(),
        )
    };
    Reply::Array(MODULES.map(module).into())
}

#[rustfmt::skip]
const SLOWLOG: &[Command] = &[
    command("slowlog|get", -2, "admin loading stale", (0, 0, 0), "admin slow dangerous", "2.2.12", "server", "Get the latest slow commands")
        .tips("request_policy:all_nodes nondeterministic_output")
        .local(Local::Instrument(Instrument::SlowlogGet)),
    command("slowlog|help", 2, "loading stale", (0, 0, 0), "slow", "6.2.0", "server", "List the subcommands")
        .local(Local::Help),
    command("slowlog|len", 2, "admin loading stale", (0, 0, 0), "admin slow dangerous", "2.2.12", "server", "Count the entries of the slow log")
        .tips("request_policy:all_nodes response_policy:agg_sum nondeterministic_output")
        .local(Local::Instrument(Instrument::SlowlogLen)),
    command("slowlog|reset", 2, "admin loading stale", (0, 0, 0), "admin slow dangerous", "2.2.12", "server", "Empty the slow log")
        .tips("request_policy:all_nodes response_policy:all_succeeded")
        .local(Local::Instrument(Instrument::SlowlogReset)),
];

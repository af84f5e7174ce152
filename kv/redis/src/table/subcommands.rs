//! The rows of the subcommands.

use super::{Command, command};

/// All of them, by name.
#[rustfmt::skip]
pub(super) const SUBCOMMANDS: &[Command] = &[
    command("client|getname", 2, "noscript loading stale", (0, 0, 0), "slow connection", "2.6.9", "connection", "Get the connection's name"),
    command("client|getredir", 2, "noscript loading stale", (0, 0, 0), "slow connection", "6.0.0", "connection", "Always -1: reads are not tracked"),
    command("client|help", 2, "loading stale", (0, 0, 0), "slow connection", "5.0.0", "connection", "List the subcommands"),
    command("client|id", 2, "noscript loading stale", (0, 0, 0), "slow connection", "5.0.0", "connection", "Get the connection's number"),
    command("client|info", 2, "noscript loading stale", (0, 0, 0), "slow connection", "6.2.0", "connection", "Describe this connection")
        .tips("nondeterministic_output"),
    command("client|kill", -3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous connection", "2.4.0", "connection", "Close the connections of this port that match"),
    command("client|list", -2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous connection", "2.4.0", "connection", "Describe the connections of this port")
        .tips("nondeterministic_output"),
    command("client|no-evict", 3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous connection", "7.0.0", "connection", "Accepted, without effect"),
    command("client|no-touch", 3, "noscript loading stale", (0, 0, 0), "slow connection", "7.2.0", "connection", "Accepted, without effect"),
    command("client|reply", 3, "noscript loading stale", (0, 0, 0), "slow connection", "3.2.0", "connection", "Turn replies on or off, or skip one"),
    command("client|setinfo", 4, "noscript loading stale", (0, 0, 0), "slow connection", "7.2.0", "connection", "Name the client's library and its version"),
    command("client|setname", 3, "noscript loading stale", (0, 0, 0), "slow connection", "2.6.9", "connection", "Name the connection"),
    command("client|tracking", -3, "noscript loading stale", (0, 0, 0), "slow connection", "6.0.0", "connection", "Only OFF is accepted"),
    command("client|unblock", -3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous connection", "5.0.0", "connection", "Always 0: no command blocks"),
    command("cluster|addslots", -3, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|addslotsrange", -4, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "7.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|bumpepoch", 2, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .tips("nondeterministic_output"),
    command("cluster|countkeysinslot", 3, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "Count the keys of a hash slot"),
    command("cluster|delslots", -3, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|delslotsrange", -4, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "7.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|failover", -2, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|flushslots", 2, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|forget", 3, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|getkeysinslot", 4, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "List keys of a hash slot")
        .tips("nondeterministic_output"),
    command("cluster|help", 2, "loading stale", (0, 0, 0), "slow", "5.0.0", "cluster", "List the subcommands"),
    command("cluster|info", 2, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "Say whether all slots are served")
        .tips("nondeterministic_output"),
    command("cluster|keyslot", 3, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "Get the hash slot of a key"),
    command("cluster|links", 2, "stale", (0, 0, 0), "slow", "7.0.0", "cluster", "Always empty: there is no cluster bus")
        .tips("nondeterministic_output"),
    command("cluster|meet", -4, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|myid", 2, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "Get this server's node id"),
    command("cluster|myshardid", 2, "stale", (0, 0, 0), "slow", "7.2.0", "cluster", "Get the id of this server's group"),
    command("cluster|nodes", 2, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "Describe all members of all groups")
        .tips("nondeterministic_output"),
    command("cluster|replicas", 3, "admin stale", (0, 0, 0), "admin slow dangerous", "5.0.0", "cluster", "Describe the followers of a leader")
        .tips("nondeterministic_output"),
    command("cluster|replicate", 3, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|reset", -2, "admin noscript stale", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|saveconfig", 2, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|set-config-epoch", 3, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|setslot", -4, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots"),
    command("cluster|shards", 2, "stale", (0, 0, 0), "slow", "7.0.0", "cluster", "List the groups with their slots and members")
        .tips("nondeterministic_output"),
    command("cluster|slaves", 3, "admin stale", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "The same as REPLICAS")
        .tips("nondeterministic_output"),
    command("cluster|slots", 2, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "List the ranges of slots with their servers")
        .tips("nondeterministic_output"),
    command("command|count", 2, "loading stale", (0, 0, 0), "slow connection", "2.8.13", "server", "Count the commands"),
    command("command|docs", -2, "loading stale", (0, 0, 0), "slow connection", "7.0.0", "server", "Say what commands do")
        .tips("nondeterministic_output_order"),
    command("command|getkeys", -4, "loading stale", (0, 0, 0), "slow connection", "2.8.13", "server", "Find the keys among a command's arguments"),
    command("command|getkeysandflags", -4, "loading stale", (0, 0, 0), "slow connection", "7.0.0", "server", "Find the keys among a command's arguments, and what it does with each"),
    command("command|help", 2, "loading stale", (0, 0, 0), "slow connection", "5.0.0", "server", "List the subcommands"),
    command("command|info", -2, "loading stale", (0, 0, 0), "slow connection", "2.8.13", "server", "Describe the arguments and flags of commands")
        .tips("nondeterministic_output_order"),
    command("command|list", -2, "loading stale", (0, 0, 0), "slow connection", "7.0.0", "server", "List the names of commands and subcommands")
        .tips("nondeterministic_output_order"),
    command("config|get", -3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.0.0", "server", "Get the settings that match"),
    command("config|help", 2, "loading stale", (0, 0, 0), "slow", "5.0.0", "server", "List the subcommands"),
    command("config|resetstat", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.0.0", "server", "Accepted, without effect"),
    command("config|rewrite", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.8.0", "server", "Accepted, without effect"),
    command("config|set", -4, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.0.0", "server", "Refused: settings are flags of the server")
        .tips("request_policy:all_nodes response_policy:all_succeeded"),
    command("latency|doctor", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.8.13", "server", "Say that nothing is recorded")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special"),
    command("latency|help", 2, "loading stale", (0, 0, 0), "slow", "2.8.13", "server", "List the subcommands"),
    command("latency|history", 3, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.8.13", "server", "Always empty")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special"),
    command("latency|latest", 2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.8.13", "server", "Always empty")
        .tips("nondeterministic_output request_policy:all_nodes response_policy:special"),
    command("latency|reset", -2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "2.8.13", "server", "Always 0")
        .tips("request_policy:all_nodes response_policy:all_succeeded"),
    command("memory|doctor", 2, "", (0, 0, 0), "slow", "4.0.0", "server", "Point to kvctl status")
        .tips("nondeterministic_output request_policy:all_shards response_policy:special"),
    command("memory|help", 2, "loading stale", (0, 0, 0), "slow", "4.0.0", "server", "List the subcommands"),
    command("memory|purge", 2, "", (0, 0, 0), "slow", "4.0.0", "server", "Accepted, without effect")
        .tips("request_policy:all_shards response_policy:all_succeeded"),
    command("memory|usage", -3, "readonly", (2, 2, 1), "read slow", "4.0.0", "server", "Estimate the bytes that a key takes")
        .using(&["RO"]),
    command("object|encoding", 3, "readonly", (2, 2, 1), "keyspace read slow", "2.2.3", "generic", "Name the encoding that Redis would use for a value")
        .using(&["RO"]).tips("nondeterministic_output"),
    command("object|freq", 3, "readonly", (2, 2, 1), "keyspace read slow", "4.0.0", "generic", "Always 0: use of keys is not recorded")
        .using(&["RO"]).tips("nondeterministic_output"),
    command("object|help", 2, "loading stale", (0, 0, 0), "keyspace slow", "6.2.0", "generic", "List the subcommands"),
    command("object|idletime", 3, "readonly", (2, 2, 1), "keyspace read slow", "2.2.3", "generic", "Always 0: use of keys is not recorded")
        .using(&["RO"]).tips("nondeterministic_output"),
    command("object|refcount", 3, "readonly", (2, 2, 1), "keyspace read slow", "2.2.3", "generic", "Always 1")
        .using(&["RO"]).tips("nondeterministic_output"),
    command("slowlog|get", -2, "admin loading stale", (0, 0, 0), "admin slow dangerous", "2.2.12", "server", "Always empty")
        .tips("request_policy:all_nodes nondeterministic_output"),
    command("slowlog|help", 2, "loading stale", (0, 0, 0), "slow", "6.2.0", "server", "List the subcommands"),
    command("slowlog|len", 2, "admin loading stale", (0, 0, 0), "admin slow dangerous", "2.2.12", "server", "Always 0")
        .tips("request_policy:all_nodes response_policy:agg_sum nondeterministic_output"),
    command("slowlog|reset", 2, "admin loading stale", (0, 0, 0), "admin slow dangerous", "2.2.12", "server", "Accepted, without effect")
        .tips("request_policy:all_nodes response_policy:all_succeeded"),
];

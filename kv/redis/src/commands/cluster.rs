//! Commands of Redis Cluster.

use super::base::action::{Cluster, InTransaction, Local, Remote};
use super::base::row::{Command, command};
use crate::Reply;

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("asking", 1, "fast", (0, 0, 0), "fast connection", "3.0.0", "cluster", "Sent by cluster clients after an -ASK redirect")
        .answered(|_| Reply::ok()),
    command("cluster", -2, "", (0, 0, 0), "slow", "3.0.0", "cluster", "A container for cluster commands")
        .container(CLUSTER),
    command("readonly", 1, "loading stale fast", (0, 0, 0), "fast connection", "3.0.0", "cluster", "Enables read queries for a connection to a cluster replica node")
        .local(Local::ReadOnly),
    command("readwrite", 1, "loading stale fast", (0, 0, 0), "fast connection", "3.0.0", "cluster", "Disables read queries for a connection to a cluster replica node")
        .local(Local::ReadWrite),
];

#[rustfmt::skip]
const CLUSTER: &[Command] = &[
    command("cluster|addslots", -3, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|addslotsrange", -4, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "7.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|bumpepoch", 2, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .tips("nondeterministic_output")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|countkeysinslot", 3, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "Count the keys of a hash slot")
        .remote(Remote::Cluster(Cluster::CountKeysInSlot)),
    command("cluster|delslots", -3, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|delslotsrange", -4, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "7.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|failover", -2, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|flushslots", 2, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|forget", 3, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|getkeysinslot", 4, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "List keys of a hash slot")
        .tips("nondeterministic_output")
        .remote(Remote::Cluster(Cluster::GetKeysInSlot)),
    command("cluster|help", 2, "loading stale", (0, 0, 0), "slow", "5.0.0", "cluster", "List the subcommands")
        .local(Local::Help)
        .between_multi_and_exec(InTransaction::Refused),
    command("cluster|info", 2, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "Say whether all slots are served")
        .tips("nondeterministic_output")
        .remote(Remote::Cluster(Cluster::Info)),
    command("cluster|keyslot", 3, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "Get the hash slot of a key")
        .remote(Remote::Cluster(Cluster::KeySlot)),
    command("cluster|links", 2, "stale", (0, 0, 0), "slow", "7.0.0", "cluster", "Always empty: there is no cluster bus")
        .tips("nondeterministic_output")
        .remote(Remote::Cluster(Cluster::Links)),
    command("cluster|meet", -4, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|myid", 2, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "Get this server's node id")
        .remote(Remote::Cluster(Cluster::MyId)),
    command("cluster|myshardid", 2, "stale", (0, 0, 0), "slow", "7.2.0", "cluster", "Get the id of this server's group")
        .remote(Remote::Cluster(Cluster::MyShardId)),
    command("cluster|nodes", 2, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "Describe all members of all groups")
        .tips("nondeterministic_output")
        .remote(Remote::Cluster(Cluster::Nodes)),
    command("cluster|replicas", 3, "admin stale", (0, 0, 0), "admin slow dangerous", "5.0.0", "cluster", "Describe the followers of a leader")
        .tips("nondeterministic_output")
        .remote(Remote::Cluster(Cluster::Replicas)),
    command("cluster|replicate", 3, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|reset", -2, "admin noscript stale", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|saveconfig", 2, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|set-config-epoch", 3, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|setslot", -4, "admin stale no_async_loading", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "Refused: the controllers assign slots")
        .remote(Remote::Cluster(Cluster::Change)),
    command("cluster|shards", 2, "stale", (0, 0, 0), "slow", "7.0.0", "cluster", "List the groups with their slots and members")
        .tips("nondeterministic_output")
        .remote(Remote::Cluster(Cluster::Shards)),
    command("cluster|slaves", 3, "admin stale", (0, 0, 0), "admin slow dangerous", "3.0.0", "cluster", "The same as REPLICAS")
        .tips("nondeterministic_output")
        .remote(Remote::Cluster(Cluster::Replicas)),
    command("cluster|slots", 2, "stale", (0, 0, 0), "slow", "3.0.0", "cluster", "List the ranges of slots with their servers")
        .tips("nondeterministic_output")
        .remote(Remote::Cluster(Cluster::Slots)),
];

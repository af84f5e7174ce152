//! Commands on all keys. The server carries them out shard by shard.

use super::base::action::{AllKeys, Remote};
use super::base::row::{Command, command};
use crate::{Keyspace, KeyspaceMut, Reply};

/// The rows of this family.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command("dbsize", 1, "readonly fast", (0, 0, 0), "keyspace read fast", "1.0.0", "server", "Return the number of keys in the selected database")
        .tips("request_policy:all_shards response_policy:agg_sum")
        .remote(Remote::AllKeys(AllKeys::Size)),
    command("flushall", -1, "write", (0, 0, 0), "keyspace write slow dangerous", "1.0.0", "server", "Remove all keys from all databases")
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .remote(Remote::AllKeys(AllKeys::Flush)),
    command("flushdb", -1, "write", (0, 0, 0), "keyspace write slow dangerous", "1.0.0", "server", "Remove all keys from the current database")
        .tips("request_policy:all_shards response_policy:all_succeeded")
        .remote(Remote::AllKeys(AllKeys::FlushDatabase)),
    command("keys", 2, "readonly", (0, 0, 0), "keyspace read slow dangerous", "1.0.0", "generic", "Find all keys matching the given pattern")
        .tips("request_policy:all_shards nondeterministic_output_order")
        .remote(Remote::AllKeys(AllKeys::Keys)),
    command("randomkey", 1, "readonly", (0, 0, 0), "keyspace read slow", "1.0.0", "generic", "Return a random key from the keyspace")
        .tips("request_policy:all_shards nondeterministic_output")
        .remote(Remote::AllKeys(AllKeys::Random)),
    command("scan", -2, "readonly", (0, 0, 0), "keyspace read slow", "2.8.0", "generic", "Incrementally iterate the keys space")
        .tips("nondeterministic_output request_policy:special")
        .remote(Remote::AllKeys(AllKeys::Scan)),
    command("swapdb", 3, "write fast", (0, 0, 0), "keyspace write fast dangerous", "4.0.0", "server", "Exchange the keys of two databases")
        .remote(Remote::AllKeys(AllKeys::Swap)),
];

/// The store carries out such a command itself.
const OF_A_SHARD: &str = "a command on a whole shard cannot be combined with others";

/// `DBSIZE` in one group.
pub(crate) fn run_sizes<K: Keyspace>(_: &mut K) -> Result<Reply, K::Error> {
    Ok(Reply::error(OF_A_SHARD))
}

/// `FLUSHALL` in one shard.
pub(crate) fn run_flush<K: KeyspaceMut>(_: &mut K) -> Result<Reply, K::Error> {
    Ok(Reply::error(OF_A_SHARD))
}

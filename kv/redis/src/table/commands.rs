//! The rows of the commands.

use super::{Command, command};

/// All of them, by name.
#[rustfmt::skip]
pub const COMMANDS: &[Command] = &[
    command("append", 3, "write denyoom fast", (1, 1, 1), "write string fast", "2.0.0", "string", "Append a value to a key")
        .using(&["RW insert"]),
    command("asking", 1, "fast", (0, 0, 0), "fast connection", "3.0.0", "cluster", "Sent by cluster clients after an -ASK redirect"),
    command("auth", -2, "noscript loading stale fast no_auth allow_busy", (0, 0, 0), "fast connection", "1.0.0", "connection", "Authenticate to the server"),
    command("bitcount", -2, "readonly", (1, 1, 1), "read bitmap slow", "2.6.0", "bitmap", "Count set bits in a string")
        .using(&["RO access"]),
    command("bitfield", -2, "write denyoom", (1, 1, 1), "write bitmap slow", "3.2.0", "bitmap", "Perform arbitrary bitfield integer operations on strings")
        .using(&["RW access update variable_flags"]),
    command("bitfield_ro", -2, "readonly fast", (1, 1, 1), "read bitmap fast", "6.0.0", "bitmap", "Perform arbitrary bitfield integer operations on strings. Read-only variant of BITFIELD")
        .using(&["RO access"]),
    command("bitop", -4, "write denyoom", (2, -1, 1), "write bitmap slow", "2.6.0", "bitmap", "Perform bitwise operations between strings")
        .using(&["OW update", "RO access"]),
    command("bitpos", -3, "readonly", (1, 1, 1), "read bitmap slow", "2.8.7", "bitmap", "Find first bit set or clear in a string")
        .using(&["RO access"]),
    command("client", -2, "", (0, 0, 0), "slow", "2.4.0", "connection", "A container for client connection commands"),
    command("cluster", -2, "", (0, 0, 0), "slow", "3.0.0", "cluster", "A container for cluster commands"),
    command("command", -1, "loading stale", (0, 0, 0), "slow connection", "2.8.13", "server", "Get array of Redis command details")
        .tips("nondeterministic_output_order"),
    command("config", -2, "", (0, 0, 0), "slow", "2.0.0", "server", "A container for server configuration commands"),
    command("copy", -3, "write denyoom", (1, 2, 1), "keyspace write slow", "6.2.0", "generic", "Copy a key")
        .using(&["RO access", "OW update"]),
    command("dbsize", 1, "readonly fast", (0, 0, 0), "keyspace read fast", "1.0.0", "server", "Return the number of keys in the selected database")
        .tips("request_policy:all_shards response_policy:agg_sum"),
    command("debug", -2, "admin noscript loading stale", (0, 0, 0), "admin slow dangerous", "1.0.0", "server", "A container for debugging commands"),
    command("decr", 2, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Decrement the integer value of a key by one")
        .using(&["RW access update"]),
    command("decrby", 3, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Decrement the integer value of a key by the given number")
        .using(&["RW access update"]),
    command("del", -2, "write", (1, -1, 1), "keyspace write slow", "1.0.0", "generic", "Delete a key")
        .using(&["RM delete"]).tips("request_policy:multi_shard response_policy:agg_sum"),
    command("delifeq", 3, "write fast", (1, 1, 1), "write string fast", "", "string", "Delete a key if it has this value")
        .using(&["RW access delete"]),
    command("discard", 1, "noscript loading stale fast allow_busy", (0, 0, 0), "fast transaction", "2.0.0", "transactions", "Discard all commands issued after MULTI"),
    command("dump", 2, "readonly", (1, 1, 1), "keyspace read slow", "2.6.0", "generic", "Return a serialized version of the value stored at the specified key")
        .using(&["RO access"]).tips("nondeterministic_output"),
    command("echo", 2, "loading stale fast", (0, 0, 0), "fast connection", "1.0.0", "connection", "Echo the given string"),
    command("exec", 1, "noscript loading stale skip_slowlog", (0, 0, 0), "slow transaction", "1.2.0", "transactions", "Execute all commands issued after MULTI"),
    command("exists", -2, "readonly fast", (1, -1, 1), "keyspace read fast", "1.0.0", "generic", "Determine if a key exists")
        .using(&["RO"]).tips("request_policy:multi_shard response_policy:agg_sum"),
    command("expire", -3, "write fast", (1, 1, 1), "keyspace write fast", "1.0.0", "generic", "Set a key's time to live in seconds")
        .using(&["RW update"]),
    command("expireat", -3, "write fast", (1, 1, 1), "keyspace write fast", "1.2.0", "generic", "Set the expiration for a key as a UNIX timestamp")
        .using(&["RW update"]),
    command("expiretime", 2, "readonly fast", (1, 1, 1), "keyspace read fast", "7.0.0", "generic", "Get the expiration Unix timestamp for a key")
        .using(&["RO access"]),
    command("flushall", -1, "write", (0, 0, 0), "keyspace write slow dangerous", "1.0.0", "server", "Remove all keys from all databases")
        .tips("request_policy:all_shards response_policy:all_succeeded"),
    command("flushdb", -1, "write", (0, 0, 0), "keyspace write slow dangerous", "1.0.0", "server", "Remove all keys from the current database")
        .tips("request_policy:all_shards response_policy:all_succeeded"),
    command("function", -2, "", (0, 0, 0), "slow", "7.0.0", "scripting", "A container for function commands"),
    command("get", 2, "readonly fast", (1, 1, 1), "read string fast", "1.0.0", "string", "Get the value of a key")
        .using(&["RO access"]),
    command("getbit", 3, "readonly fast", (1, 1, 1), "read bitmap fast", "2.2.0", "bitmap", "Returns the bit value at offset in the string value stored at key")
        .using(&["RO access"]),
    command("getdel", 2, "write fast", (1, 1, 1), "write string fast", "6.2.0", "string", "Get the value of a key and delete the key")
        .using(&["RW access delete"]),
    command("getex", -2, "write fast", (1, 1, 1), "write string fast", "6.2.0", "string", "Get the value of a key and optionally set its expiration")
        .using(&["RW access update"]),
    command("getrange", 4, "readonly", (1, 1, 1), "read string slow", "2.4.0", "string", "Get a substring of the string stored at a key")
        .using(&["RO access"]),
    command("getset", 3, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Set the string value of a key and return its old value")
        .using(&["RW access update"]),
    command("getv", 2, "readonly fast", (1, 1, 1), "read string fast", "", "string", "Get the value of a key and the number of its last change")
        .using(&["RO access"]),
    command("hello", -1, "noscript loading stale fast no_auth allow_busy", (0, 0, 0), "fast connection", "6.0.0", "connection", "Handshake with Redis"),
    command("incr", 2, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Increment the integer value of a key by one")
        .using(&["RW access update"]),
    command("incrby", 3, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Increment the integer value of a key by the given amount")
        .using(&["RW access update"]),
    command("incrbyfloat", 3, "write denyoom fast", (1, 1, 1), "write string fast", "2.6.0", "string", "Increment the float value of a key by the given amount")
        .using(&["RW access update"]),
    command("info", -1, "loading stale", (0, 0, 0), "slow dangerous", "1.0.0", "server", "Get information and statistics about the server")
        .tips("nondeterministic_output request_policy:all_shards response_policy:special"),
    command("keys", 2, "readonly", (0, 0, 0), "keyspace read slow dangerous", "1.0.0", "generic", "Find all keys matching the given pattern")
        .tips("request_policy:all_shards nondeterministic_output_order"),
    command("lastsave", 1, "loading stale fast", (0, 0, 0), "admin fast dangerous", "1.0.0", "server", "Get the UNIX time stamp of the last successful save to disk")
        .tips("nondeterministic_output"),
    command("latency", -2, "", (0, 0, 0), "slow", "2.8.13", "server", "A container for latency diagnostics commands"),
    command("lcs", -3, "readonly", (1, 2, 1), "read string slow", "7.0.0", "string", "Find longest common substring")
        .using(&["RO access"]),
    command("lolwut", -1, "readonly fast", (0, 0, 0), "read fast", "5.0.0", "server", "Display some computer art and the Redis version"),
    command("memory", -2, "", (0, 0, 0), "slow", "4.0.0", "server", "A container for memory diagnostics commands"),
    command("mget", -2, "readonly fast", (1, -1, 1), "read string fast", "1.0.0", "string", "Get the values of all the given keys")
        .using(&["RO access"]).tips("request_policy:multi_shard"),
    command("mset", -3, "write denyoom", (1, -1, 2), "write string slow", "1.0.1", "string", "Set multiple keys to multiple values")
        .using(&["OW update"]).tips("request_policy:multi_shard response_policy:all_succeeded"),
    command("msetnx", -3, "write denyoom", (1, -1, 2), "write string slow", "1.0.1", "string", "Set multiple keys to multiple values, only if none of the keys exist")
        .using(&["OW insert"]).tips("request_policy:multi_shard response_policy:agg_min"),
    command("multi", 1, "noscript loading stale fast allow_busy", (0, 0, 0), "fast transaction", "1.2.0", "transactions", "Mark the start of a transaction block"),
    command("object", -2, "", (0, 0, 0), "slow", "2.2.3", "generic", "A container for object introspection commands"),
    command("persist", 2, "write fast", (1, 1, 1), "keyspace write fast", "2.2.0", "generic", "Remove the expiration from a key")
        .using(&["RW update"]),
    command("pexpire", -3, "write fast", (1, 1, 1), "keyspace write fast", "2.6.0", "generic", "Set a key's time to live in milliseconds")
        .using(&["RW update"]),
    command("pexpireat", -3, "write fast", (1, 1, 1), "keyspace write fast", "2.6.0", "generic", "Set the expiration for a key as a UNIX timestamp specified in milliseconds")
        .using(&["RW update"]),
    command("pexpiretime", 2, "readonly fast", (1, 1, 1), "keyspace read fast", "7.0.0", "generic", "Get the expiration Unix timestamp for a key in milliseconds")
        .using(&["RO access"]),
    command("pfadd", -2, "write denyoom fast", (1, 1, 1), "write hyperloglog fast", "2.8.9", "hyperloglog", "Adds the specified elements to the specified HyperLogLog")
        .using(&["RW insert"]),
    command("pfcount", -2, "readonly", (1, -1, 1), "read hyperloglog slow", "2.8.9", "hyperloglog", "Return the approximated cardinality of the set(s) observed by the HyperLogLog at key(s)")
        .using(&["RW access"]),
    command("pfmerge", -2, "write denyoom", (1, -1, 1), "write hyperloglog slow", "2.8.9", "hyperloglog", "Merge N different HyperLogLogs into a single one")
        .using(&["RW access insert", "RO access"]),
    command("ping", -1, "fast", (0, 0, 0), "fast connection", "1.0.0", "connection", "Ping the server")
        .tips("request_policy:all_shards response_policy:all_succeeded"),
    command("psetex", 4, "write denyoom", (1, 1, 1), "write string slow", "2.6.0", "string", "Set the value and expiration in milliseconds of a key")
        .using(&["OW update"]),
    command("pttl", 2, "readonly fast", (1, 1, 1), "keyspace read fast", "2.6.0", "generic", "Get the time to live for a key in milliseconds")
        .using(&["RO access"]).tips("nondeterministic_output"),
    command("quit", -1, "noscript loading stale fast no_auth allow_busy", (0, 0, 0), "fast connection", "1.0.0", "connection", "Close the connection"),
    command("randomkey", 1, "readonly", (0, 0, 0), "keyspace read slow", "1.0.0", "generic", "Return a random key from the keyspace")
        .tips("request_policy:all_shards nondeterministic_output"),
    command("readonly", 1, "loading stale fast", (0, 0, 0), "fast connection", "3.0.0", "cluster", "Enables read queries for a connection to a cluster replica node"),
    command("readwrite", 1, "loading stale fast", (0, 0, 0), "fast connection", "3.0.0", "cluster", "Disables read queries for a connection to a cluster replica node"),
    command("rename", 3, "write", (1, 2, 1), "keyspace write slow", "1.0.0", "generic", "Rename a key")
        .using(&["RW access delete", "OW update"]),
    command("renamenx", 3, "write fast", (1, 2, 1), "keyspace write fast", "1.0.0", "generic", "Rename a key, only if the new key does not exist")
        .using(&["RW access delete", "OW insert"]),
    command("reset", 1, "noscript loading stale fast no_auth allow_busy", (0, 0, 0), "fast connection", "6.2.0", "connection", "Reset the connection"),
    command("restore", -4, "write denyoom", (1, 1, 1), "keyspace write slow dangerous", "2.6.0", "generic", "Create a key using the provided serialized value, previously obtained using DUMP")
        .using(&["OW update"]),
    command("restore-asking", -4, "write denyoom asking", (1, 1, 1), "keyspace write slow dangerous", "3.0.0", "server", "RESTORE, as a node of Redis Cluster sends it for MIGRATE")
        .using(&["OW update"]),
    command("role", 1, "noscript loading stale fast", (0, 0, 0), "admin fast dangerous", "2.8.12", "server", "Say whether this server leads its group"),
    command("scan", -2, "readonly", (0, 0, 0), "keyspace read slow", "2.8.0", "generic", "Incrementally iterate the keys space")
        .tips("nondeterministic_output request_policy:special"),
    command("script", -2, "", (0, 0, 0), "slow", "2.6.0", "scripting", "A container for Lua scripts management commands"),
    command("select", 2, "loading stale fast", (0, 0, 0), "fast connection", "1.0.0", "connection", "Change the selected database for the current connection"),
    command("set", -3, "write denyoom", (1, 1, 1), "write string slow", "1.0.0", "string", "Set the string value of a key")
        .using(&["RW access update variable_flags"]),
    command("setbit", 4, "write denyoom", (1, 1, 1), "write bitmap slow", "2.2.0", "bitmap", "Sets or clears the bit at offset in the string value stored at key")
        .using(&["RW access update"]),
    command("setex", 4, "write denyoom", (1, 1, 1), "write string slow", "2.0.0", "string", "Set the value and expiration of a key")
        .using(&["OW update"]),
    command("setnx", 3, "write denyoom fast", (1, 1, 1), "write string fast", "1.0.0", "string", "Set the value of a key, only if the key does not exist")
        .using(&["OW insert"]),
    command("setrange", 4, "write denyoom", (1, 1, 1), "write string slow", "2.2.0", "string", "Overwrite part of a string at key starting at the specified offset")
        .using(&["RW update"]),
    command("slowlog", -2, "", (0, 0, 0), "slow", "2.2.12", "server", "A container for slow log commands"),
    command("strlen", 2, "readonly fast", (1, 1, 1), "read string fast", "2.2.0", "string", "Get the length of the value stored in a key")
        .using(&["RO"]),
    command("substr", 4, "readonly", (1, 1, 1), "read string slow", "1.0.0", "string", "Get a substring of the string stored at a key")
        .using(&["RO access"]),
    command("time", 1, "loading stale fast", (0, 0, 0), "fast", "2.6.0", "server", "Return the current server time")
        .tips("nondeterministic_output"),
    command("touch", -2, "readonly fast", (1, -1, 1), "keyspace read fast", "3.2.1", "generic", "Alters the last access time of a key(s). Returns the number of existing keys specified")
        .using(&["RO"]).tips("request_policy:multi_shard response_policy:agg_sum"),
    command("ttl", 2, "readonly fast", (1, 1, 1), "keyspace read fast", "1.0.0", "generic", "Get the time to live for a key in seconds")
        .using(&["RO access"]).tips("nondeterministic_output"),
    command("type", 2, "readonly fast", (1, 1, 1), "keyspace read fast", "1.0.0", "generic", "Determine the type stored at key")
        .using(&["RO"]),
    command("unlink", -2, "write fast", (1, -1, 1), "keyspace write fast", "4.0.0", "generic", "Delete a key asynchronously in another thread. Otherwise it is just as DEL, but non blocking")
        .using(&["RM delete"]).tips("request_policy:multi_shard response_policy:agg_sum"),
    command("unwatch", 1, "noscript loading stale fast allow_busy", (0, 0, 0), "fast transaction", "2.2.0", "transactions", "Forget about all watched keys"),
    command("wait", 3, "noscript", (0, 0, 0), "slow connection", "3.0.0", "generic", "Wait for the synchronous replication of all the write commands sent in the context of the current connection")
        .tips("request_policy:all_shards response_policy:agg_min"),
    command("watch", -2, "noscript loading stale fast allow_busy", (1, -1, 1), "fast transaction", "2.2.0", "transactions", "Watch the given keys to determine execution of the MULTI/EXEC block")
        .using(&["RO"]),
];

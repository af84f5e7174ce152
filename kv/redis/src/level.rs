//! The feature levels of groups, with a name for each thing that a level changes.
//!
//! Code compares a level with one of these names, never with a number. What it does below that
//! level exists only for older groups, their logs, and the shards that move to them.
//!
//! Levels up to 5 are released: what their entries do never changes. New commands, new options and
//! corrected results take level 6. Level 1 has no entry here, because a group of that level is
//! converted before it does anything else. The controllers name their levels themselves.

/// This is the highest level that this build can read.
pub const NEWEST: u32 = 6;

// Level 2, release 0.2.0.

/// Groups take the commands of Redis on strings and keys. No group serves at a lower level.
pub const BASELINE: u32 = 2;

// Level 3, release 0.3.0.

/// An absent key has a version, so `WATCH` notices if it is created and deleted again.
pub const ABSENT_VERSIONS: u32 = 3;
/// The log has the steps of backups and restores.
pub const BACKUPS: u32 = 3;
/// One write empties a shard, and the rows of an old copy are dropped together.
pub const BULK_DELETES: u32 = 3;
/// A key can hold a collection in pages, and a command can be logged as its words.
pub const COLLECTIONS: u32 = 3;
/// A shard moves in several passes while it is served, and what has arrived can be salvaged.
pub const COPY_PASSES: u32 = 3;
/// There are databases besides 0. A shard counts their keys, and those that have a deadline.
pub const DATABASES: u32 = 3;
/// Shards keep feeds of changes and messages for watchers and subscribers.
pub const FEEDS: u32 = 3;
/// A group has a quota of disk space, and reserves a part of it for a shard that arrives.
pub const QUOTAS: u32 = 3;
/// Entries carry the time of day, and a deadline can be a time of day.
pub const TIMES_OF_DAY: u32 = 3;
/// Transactions lock keys and commit across shards.
pub const TRANSACTIONS: u32 = 3;
/// A HyperLogLog is replaced as a whole, and a corrupted one has an error of its own.
pub const WHOLE_HYPERLOGLOGS: u32 = 3;

// Level 4, release 0.4.0.

/// A move can be cancelled, and the next owner then fetches the shard from the group that kept it.
pub const CANCELLED_MOVES: u32 = 4;
/// Pages that were cut off a collection are freed later, and a copy of it leaves them behind.
pub const CUT_PAGES: u32 = 4;
/// A large shard keeps lists of the keys of its small databases.
pub const DATABASE_LISTS: u32 = 4;
/// A database can have a size limit, and evicts keys to keep it.
pub const EVICTION: u32 = 4;
/// Feeds have more topics and calls, store a value that grows only once, and count a topic once
/// against the limit of a group.
pub const EXTENDED_FEEDS: u32 = 4;
/// Shards, backups and `RESTORE` take further forms of values: strings in pages, hashes whose
/// fields have deadlines, and the newer encodings of streams.
pub const EXTENDED_VALUES: u32 = 4;
/// The fields of a hash can have deadlines.
pub const FIELD_DEADLINES: u32 = 4;
/// Commands take further options, such as `CLAIM` of `XREADGROUP` and `NOVALUES` of `HSCAN`.
pub const FURTHER_OPTIONS: u32 = 4;
/// A shard is not frozen for a new owner of level 2 or 3 that could not read all its rows.
pub const GUARDED_FREEZES: u32 = 4;
/// `PUBLISH` sends to all channels through one shard, so their messages have one order.
pub const ORDERED_CHANNELS: u32 = 4;
/// A long string is stored in pages, is changed in part, and may be longer than one entry.
pub const PAGED_STRINGS: u32 = 4;
/// A write that adds no data may exceed the quota a little.
pub const QUOTA_OVERDRAFT: u32 = 4;
/// Keys with one time of day vanish together, and expiry passes only so many locked keys.
pub const REFINED_EXPIRY: u32 = 4;
/// Commands know when they run on a coordinator's copy of the keys, and `WATCH` notices a key that
/// a transaction creates and deletes.
pub const REFINED_TRANSACTIONS: u32 = 4;
/// One entry can serve several connections, or several shards of a group.
pub const SHARED_STEPS: u32 = 4;
/// An error about a limit also says the size that exceeded it.
pub const SIZES_IN_ERRORS: u32 = 4;
/// A write that is too large for one entry goes to a coordinator, which stages it in slices.
pub const STAGED_WRITES: u32 = 4;

// Level 5, release 0.5.0.

/// The log has the cuts of a continuous archive.
pub const ARCHIVES: u32 = 5;
/// A size limit also binds a database that does not evict, which then refuses writes.
pub const BINDING_LIMITS: u32 = 5;
/// Consumers are seen and active, and lags are counted, as in Redis. `XSETID` takes `FORCE`.
pub const CORRECTED_STREAMS: u32 = 5;
/// The guard of [`GUARDED_FREEZES`] works for a new owner of any level.
pub const FREEZES_BY_LEVEL: u32 = 5;
/// Servers send transactions as jobs to the leader of a group, which commits them in batches.
pub const JOBS: u32 = 5;
/// A key can hold a JSON document.
pub const JSON: u32 = 5;
/// The messages of a staged write arrive in the order in which they were sent.
pub const ORDERED_STAGED_MESSAGES: u32 = 5;
/// `WATCH` ignores a `SETBIT` that changes nothing, and changes of a stream's groups alone.
pub const PRECISE_WATCHES: u32 = 5;
/// Shards keep indexes for searches.
pub const SEARCH_INDEXES: u32 = 5;

// Level 6, not released.

/// A key that a script has found absent only has to be absent when its effects are committed.
pub const ANY_ABSENCES: u32 = 6;
/// `XINFO GROUPS` and the summary of `XPENDING` do not read every consumer.
pub const COUNTED_CONSUMERS: u32 = 6;
/// Long values that a write reads or makes count against the further writes of its entry.
pub const COUNTED_COPIES: u32 = 6;
/// The effects of scripts have the differences from stored values in place of whole ones.
pub const DELTAS: u32 = 6;
/// A poll of a stream can be tried as a read, which has its reply if it finds nothing.
pub const DRY_RUNS: u32 = 6;
/// Search indexes can have `GEO` fields, and vectors of 16-bit numbers.
pub const FURTHER_FIELDS: u32 = 6;
/// A shared query answers reads of keys in several shards, and returns versions for a snapshot.
pub const GROUP_READS: u32 = 6;
/// A shard that follows a Redis refuses other writers, and its TTLs count down while it is paused.
pub const GUARDED_FOLLOWING: u32 = 6;
/// The timeout of a blocking pop can be a hexadecimal number.
pub const HEXADECIMAL_TIMEOUTS: u32 = 6;
/// Each term begins with the clocks of the members, so deadlines run through an outage.
pub const LOGGED_CLOCKS: u32 = 6;
/// Every server lets `SCRIPT FLUSH` wait long, so servers may trust their cached scripts that long.
pub const LONG_SCRIPT_LEASES: u32 = 6;
/// Search indexes can compare words and tags in lower case, where older ones fold their case.
pub const LOWER_CASE_INDEXES: u32 = 6;
/// A server sends reads to the member of their group that is in its own zone.
pub const NEAR_READS: u32 = 6;
/// The elements of a pop that nobody receives go back to their key.
pub const POP_RETURNS: u32 = 6;
/// Leaders know numbered polls of their queues, jobs with ages, and waits for a time of day.
pub const REFINED_WAITS: u32 = 6;
/// `XREAD` and `XREADGROUP` have the errors of Redis 7.2, also when a stream goes during a wait.
pub const REWORDED_STREAM_ERRORS: u32 = 6;
/// `GETEX` with the deadline that its key has is a change, and is announced as one.
pub const REPEATED_DEADLINES: u32 = 6;
/// Leaders send the rows of an aggregation in parts, for a cursor.
pub const SEARCH_CURSORS: u32 = 6;
/// The cursors of `HSCAN`, `SSCAN` and `ZSCAN` fit a signed integer of 32 bits.
pub const SHORT_CURSORS: u32 = 6;
/// A score is printed with the fewest digits that mean it, as in Redis from 7.2 on.
pub const SHORTEST_SCORES: u32 = 6;
/// In JSON paths, tabs and line breaks are white space, white space alone is no path, and an
/// unknown escape is an error.
pub const SPACED_PATHS: u32 = 6;
/// The new owner of a shard has several requests for rows under way.
pub const STREAMED_MOVES: u32 = 6;
/// `TOUCH` has a read of its own, which counts as a use of its keys for eviction.
pub const TOUCHES: u32 = 6;

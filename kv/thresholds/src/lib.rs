//! The sizes and counts at which the store takes another path to the same result.
//!
//! No program changes them. A test may lower any of them for its thread, and so for all servers and
//! clients of a simulation, so that rare paths run on small data. The limits past which a request
//! is refused are in `kv/docs/limits.md`, and those of the log and of the store in
//! `raft::replica::Options`.
//!
//! Those that `apply` reads decide what a log entry does, so their usual values never change.

use std::cell::Cell;

macro_rules! table {
    ($($(#[$text:meta])* $name:ident = $usual:expr, least $least:expr;)*) => {
        /// A threshold. [`Threshold::get`] is its value.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Threshold {
            $($(#[$text])* $name,)*
        }

        impl Threshold {
            /// All of them.
            pub const ALL: &[Threshold] = &[$(Threshold::$name,)*];

            /// Its value on real servers.
            #[inline]
            pub const fn usual(self) -> usize {
                match self {
                    $(Threshold::$name => $usual,)*
                }
            }

            /// The least value with which everything must still work.
            pub const fn least(self) -> usize {
                match self {
                    $(Threshold::$name => $least,)*
                }
            }
        }

        thread_local! {
            static VALUES: [Cell<usize>; Threshold::ALL.len()] = const { [$(Cell::new($usual),)*] };
        }
    };
}

table! {
    // Overload.

    /// Most bytes of the account of a server's memory. Beyond, work waits for the overdraft.
    AccountBytes = 4 << 30, least 1 << 20;
    /// Commands, and KiB, that the shared entries or queries of a group may always have under way.
    /// Further ones wait unless those finish quickly.
    AdmittedCommands = 2048, least 16;
    /// Scripts and transactions that need the same groups and may always be under way.
    AdmittedJobs = 32, least 8;

    // Redis connections.

    /// Bytes of a reply. A longer one waits for memory, and its read is then repeated.
    LongReply = 16 << 10, least 16;
    /// Writes of a port that are under way and may have such a reply, of up to 8 MiB.
    LongWrites = 16, least 1;
    /// Commands of one connection that are under way. Beyond, no further one is begun.
    PendingCommands = 256, least 1;
    /// Commands, and KiB read, after which other tasks get a turn. The runtime must not decide
    /// that: it would reorder commands that were just begun.
    ConnectionTurn = 512, least 4;
    /// Bytes of requests that are parsed while they must wait.
    AheadBytes = 256 << 10, least 64;
    /// Bytes of replies that wait to be sent. Beyond, no further one is added.
    OutboxBytes = 256 << 10, least 16;
    /// Consecutive writes of a connection that go together, as a *run*.
    RunWrites = 256, least 1;
    /// Bytes of the writes of a run.
    RunBytes = 1 << 20, least 64;
    /// Writes of a run that return elements, which may be long.
    RunPops = 16, least 1;
    /// Bytes of the runs of several connections that share a log entry.
    SharedRunBytes = 256 << 10, least 64;
    /// Runs to different groups that take no more round trips than the locks and the commit of a
    /// transaction. More become one.
    FewRuns = 3, least 1;
    /// Consecutive reads that go along with the writes beside them. More get a query.
    LoggedReads = 32, least 1;
    /// Scripts and writes that share a transaction batch.
    BatchScripts = 256, least 1;
    /// Scripts that the cluster keeps although only `EVAL` has brought them.
    SharedScripts = 500, least 2;

    // Transactions.

    /// The work of one log entry or one query: some milliseconds, for which all other keys of the
    /// group wait. A coordinator does what is heavier.
    LightWork = 24 << 20, least 4 << 10;
    /// Attempts without locks whose keys change, after which a write or a script takes them.
    WriteTries = 3, least 1;
    /// Bytes of the values that come along with a lock or a first shard read. The others are
    /// fetched.
    ShortValues = 4 << 10, least 1;
    /// Pages that a coordinator asks for in one request.
    FetchPages = 128, least 1;
    /// Bytes of pages from which a computation is heavy.
    HeavyBytes = 1 << 20, least 1 << 10;
    /// Runs of a script that have found further keys, after which it guesses the rest.
    FewSearches = 4, least 1;
    /// Open and unfinished transactions of a group. Further ones wait.
    Records = 4096, least 2;
    /// Bytes of one row with the changes of a committed transaction.
    RecordPiece = 64 << 10, least 16;

    // Large writes.

    /// Keys that one log entry of a large transaction locks or changes.
    SliceKeys = 2048, least 1;
    /// Bytes that it stages. Changes of four times as many are staged.
    SliceBytes = 512 << 10, least 64;
    /// Bytes of a string that a coordinator fetches together. A longer one is changed in part.
    StringBlock = 16 << 10, least 16;
    /// Bytes of a string from which it has pages, once it is changed in part.
    PagedString = 8 << 20, least 16 << 10;
    /// Elements from which a coordinator may build a collection anew, instead of changing each.
    BulkItems = 1024, least 2;

    // Keys and collections.

    /// Bytes of the elements that are in a key's own row. A larger collection has pages.
    HeadBytes = 4000, least 16;
    /// Bytes of a page. Every change rewrites one of each height.
    PageBytes = 1000, least 600;
    /// Pages of deleted collections that one log entry deletes.
    ReapedPages = 2048, least 1;
    /// Expired keys that one log entry deletes.
    ExpiredKeys = 256, least 1;
    /// Keys that one step of a scan reads, besides those that share the last place.
    ScanKeys = 1000, least 1;
    /// Rows that are read at a time when a table is loaded into memory.
    LoadRows = 512, least 1;

    // Feeds.

    /// Bytes of an event in one row.
    FeedPiece = 96 << 10, least 24;
    /// Bytes of a value from which the events of appends to it share one copy.
    SharedValue = 128, least 1;
    /// Rows of a feed that are looked up one by one. Reading a range sorts all changed rows.
    FeedLookups = 256, least 1;
    /// Bytes of the answer to a pull, beyond its first event.
    PullBytes = 1 << 20, least 32;
    /// Bytes of all events in a group. Beyond, the longest queue loses its oldest ones.
    FeedBytes = 256 << 20, least 1 << 10;
    /// Rows of feeds that one log entry trims, besides two for each that it has appended.
    TrimmedRows = 2048, least 8;

    // Indexes.

    /// Bytes of an entry in one row.
    EntryPiece = 32 << 10, least 16;
    /// Bytes of entries and documents that one query reads for a search or for the indexer.
    SearchBytes = 256 << 10, least 64;
    /// Postings that one log entry changes, unless they are of one document.
    UpdatedPostings = 4096, least 1;
    /// Due keys of a group from which the writers of its indexes are slowed.
    DueKeys = 4096, least 4;
    /// Bytes of the changes that a search has not checked. Beyond, it begins anew in that group.
    WatchedBytes = 8 << 20, least 16 << 10;
    /// Bytes of a document that come with its change. A search fetches a longer one.
    WatchedDocument = 256 << 10, least 16;
    /// Hits that a leader keeps beyond those that it reports, in addition to a quarter of those.
    SpareHits = 16, least 1;
    /// Documents of an index in a group from which the leader keeps a cache of the index.
    CachedDocuments = 1024, least 1;
    /// Most documents in one segment of that cache.
    SegmentDocuments = 16 << 10, least 4;

    // Moves and backups.

    /// Rows in one chunk of a moving shard.
    ChunkRows = 1024, least 8;
    /// Chunks that one answer to the new owner may have, as long as they are short. Also the
    /// answers that the new owner may fetch at a time, and those that it may commit at a time.
    AnswerChunks = 16, least 1;
    /// Bytes of changes that are noted for a moving shard, however small it is. Beyond, its copy
    /// begins anew.
    JournalBytes = 16 << 20, least 64;
    /// Keys and pages in one answer to a backup.
    BackupRecords = 1024, least 1;

    // The archive.

    /// Bytes of edits at which an object ends, before compression.
    ObjectBytes = 4 << 20, least 64;
    /// Bytes of the cuts since a base that are not worth another base.
    ChainBytes = 16 << 20, least 1;
    /// Most cuts that are merged at a time, however small they are.
    MergedCuts = 1024, least 2;

    // Scripts.

    /// Bytes of the scripts that the cluster keeps. Beyond, some make room. A leader keeps as many
    /// of those that it has run, and a server twice as many.
    ScriptBytes = 8 << 20, least 8 << 10;
    /// Bytes of a source that goes to a leader with each call. A longer one goes on demand.
    ShortSource = 512, least 1;
    /// Bytes of a value or a page from which a script sends its differences from the stored one.
    DeltaBytes = 128, least 1;
    /// Names from which on a step of `SCAN` in a script ends. Lua unpacks at most 8 000.
    ScriptPage = 1000, least 1;
}

impl Threshold {
    /// Its value.
    #[inline]
    pub fn get(self) -> usize {
        VALUES.with(|all| all[self as usize].get())
    }

    /// Sets its value on this thread, before any server starts there.
    ///
    /// # Panics
    /// When the value is below the least one, or above the usual one.
    pub fn lower(self, value: usize) {
        let allowed = self.least()..=self.usual();
        assert!(allowed.contains(&value), "{self:?} must be in {allowed:?}");
        VALUES.with(|all| all[self as usize].set(value));
    }
}

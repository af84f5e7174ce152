//! What a crowd does above all. One that does a little of everything seldom does the three things
//! in a row that a race needs. It keeps other habits too, so that features still meet.

use crate::campaign::crowd::Habit::{self, *};
use crate::keyspace::Kind;
use kv_thresholds::Threshold::{self, *};

pub(super) struct Theme {
    /// Its favourite habits.
    pub(super) favourites: &'static [Habit],
    /// Those that it is likely to have as well.
    pub(super) likely: &'static [Habit],
    /// Those that it lacks.
    pub(super) never: &'static [Habit],
    /// The kinds of its keys; empty: any.
    pub(super) kinds: &'static [Kind],
    /// Those that are likely to be lowered.
    pub(super) thresholds: &'static [Threshold],
}

const PLAIN: Theme = Theme {
    favourites: &[],
    likely: &[],
    never: &[],
    kinds: &[],
    thresholds: &[],
};

const STRINGS: Theme = Theme {
    favourites: &[Transactions],
    likely: &[Deletes, Native],
    never: &[Scripts, Library, Databases],
    kinds: &[Kind::String],
    ..PLAIN
};

const QUEUES: Theme = Theme {
    favourites: &[Blocking, Pops],
    likely: &[HangUps, ClusterPort, OneServer, Transactions, Consumers],
    kinds: &[Kind::List, Kind::List, Kind::SortedSet, Kind::Stream],
    ..PLAIN
};

/// Only a heavy trim of a collection that has some pages cuts them off.
const TRIMS: Theme = Theme {
    favourites: &[Trims, Bursts, Transactions],
    likely: &[Scripts, Renames, Watchers, Guards],
    kinds: &[Kind::List, Kind::Stream],
    thresholds: &[BulkItems, HeadBytes, LightWork, ReapedPages],
    ..PLAIN
};

pub(super) const THEMES: &[Theme] = &[
    STRINGS,
    QUEUES,
    Theme {
        favourites: &[Blocking, Pops, ClusterPort],
        ..QUEUES
    },
    Theme {
        favourites: &[Pipelines],
        likely: &[Transactions, OneServer, Deletes, Bursts],
        kinds: &[Kind::String],
        thresholds: &[LongReply, FewRuns, RunWrites, LoggedReads],
        ..PLAIN
    },
    Theme {
        favourites: &[Pipelines, ClusterPort],
        likely: &[Pops, Bursts, Transactions],
        ..PLAIN
    },
    Theme {
        favourites: &[Transactions],
        likely: &[Renames, Watchers, Pops, Lifetimes],
        thresholds: &[ShortValues, RecordPiece, WriteTries],
        ..PLAIN
    },
    Theme {
        favourites: &[Scripts, OneServer],
        likely: &[Library, Watchers, Deletes],
        ..PLAIN
    },
    Theme {
        favourites: &[Scripts],
        likely: &[Bursts, Renames, Pops, Transactions],
        kinds: &[Kind::List, Kind::SortedSet, Kind::Hash],
        thresholds: &[HeadBytes, LightWork, LongReply, ShortValues],
        ..PLAIN
    },
    Theme {
        favourites: &[Guards, Deletes],
        likely: &[FlushAll, Lifetimes, Scripts, Transactions],
        ..PLAIN
    },
    Theme {
        favourites: &[Dates, Scripts],
        likely: &[Transactions, Watchers],
        kinds: &[Kind::String],
        ..PLAIN
    },
    Theme {
        favourites: &[Lifetimes],
        likely: &[Scripts, Transactions, Watchers, Guards, Renames, Blocking],
        thresholds: &[ExpiredKeys],
        ..PLAIN
    },
    Theme {
        favourites: &[Messages],
        likely: &[Scripts, Transactions, Listeners, OneServer],
        thresholds: &[PullBytes, FeedPiece],
        ..PLAIN
    },
    Theme {
        favourites: &[Native, Watchers],
        likely: &[Deletes, Transactions, HangUps],
        kinds: &[Kind::String],
        thresholds: &[PullBytes, FeedPiece, SharedValue],
        ..PLAIN
    },
    Theme {
        favourites: &[Transactions],
        likely: &[Scripts, Renames, Watchers, Lifetimes, Deletes, Guards],
        thresholds: &[SliceKeys, SliceBytes, StringBlock, HeadBytes, BulkItems],
        ..PLAIN
    },
    TRIMS,
    Theme {
        favourites: &[Trims, Bursts, Transactions, Renames],
        ..TRIMS
    },
    Theme {
        favourites: &[FlushAll],
        likely: &[Watchers, Scripts, Transactions, Blocking, Databases, Guards],
        ..PLAIN
    },
];

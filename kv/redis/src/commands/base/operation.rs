//! What the store must know of an operation before it proposes it.

/// A feature level: see [`crate::level`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Level(pub(crate) u32);

/// What the store must know of a write before it proposes it.
pub(crate) struct Properties {
    /// The lowest level at which it may be in a log.
    pub(crate) level: Level,
    /// It may make the state grow. What does not is still served when a disk is nearly full.
    pub(crate) grows: bool,
    /// Its reply may carry a value, which may be long. Few such writes are under way at once.
    pub(crate) returns_value: bool,
    /// It names a time of day, so that its keyspace must know the present one.
    pub(crate) names_time_of_day: bool,
    /// Bytes of its arguments besides its keys. They count towards the limit of a write.
    pub(crate) value_bytes: usize,
}

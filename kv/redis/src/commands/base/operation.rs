//! What every operation must say of itself, and how a family declares its operations.
//!
//! The traits have no provided methods and [`Properties`] has no default, so an operation that
//! leaves something out does not compile.

use crate::{Keyspace, KeyspaceMut, Reply};
use bytes::Bytes;

/// A feature level: see [`crate::level`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Level(pub(crate) u32);

/// An operation that changes nothing. `'a` is the life of its arguments.
pub(crate) trait ReadOperation<'a> {
    /// Every key that it looks at, in the order of its arguments.
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes>;

    /// The lowest level at which it may be in a log, where a transaction puts it.
    fn level(self) -> Level;

    /// Carries it out. Whatever the keys hold there is a reply, and it is the same on every member.
    fn execute<K: Keyspace>(self, db: &mut K) -> Result<Reply, K::Error>;
}

/// An operation that may change keys. `'a` is the life of its arguments.
pub(crate) trait WriteOperation<'a> {
    /// Every key that it looks at or changes, in the order of its arguments.
    fn keys(self) -> impl IntoIterator<Item = &'a Bytes>;

    /// What the store must know before it proposes it.
    fn properties(self) -> Properties;

    /// Carries it out. Whatever the keys hold there is a reply, and it is the same on every member.
    fn execute<K: KeyspaceMut>(self, db: &mut K) -> Result<Reply, K::Error>;
}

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

/// Something that is done with a read of any type.
pub(crate) trait ReadVisitor<'a> {
    type Output;

    fn visit(self, operation: impl ReadOperation<'a>) -> Self::Output;
}

/// Something that is done with a write of any type.
pub(crate) trait WriteVisitor<'a> {
    type Output;

    fn visit(self, operation: impl WriteOperation<'a>) -> Self::Output;
}

/// An enum whose variants each hold one value, and its method `visit`: the closure for that value.
macro_rules! choice {
    (
        $doc:literal, $name:ident { $($variant:ident($type:ty)),* },
        |$visitor:ident: $kind:ident, $inner:ident| $visit:expr
    ) => {
        #[doc = $doc]
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub enum $name {
            $(
                #[doc = concat!("See [`", stringify!($type), "`].")]
                $variant($type),
            )*
        }

        impl $name {
            #[allow(unused_variables, reason = "the list may be empty")]
            pub(crate) fn visit<'a, V>(&'a self, $visitor: V) -> V::Output
            where
                V: $crate::commands::base::operation::$kind<'a>,
            {
                match *self {
                    $($name::$variant(ref $inner) => $visit,)*
                }
            }
        }
    };
}

/// Declares the operations of a family that are not variants of `Read` or `Write` themselves. Each
/// is a struct whose reference implements [`ReadOperation`] or [`WriteOperation`], and gets a
/// conversion into `Op`. Its place in its list is its number in logs and on the wire: a new one
/// goes last.
macro_rules! operations {
    (reads: [$($read:ident),* $(,)?], writes: [$($write:ident),* $(,)?] $(,)?) => {
        $crate::commands::base::operation::choice!(
            "The reads that this family declares.",
            Reads { $($read($read)),* },
            |visitor: ReadVisitor, operation| visitor.visit(operation)
        );
        $crate::commands::base::operation::choice!(
            "The writes that this family declares.",
            Writes { $($write($write)),* },
            |visitor: WriteVisitor, operation| visitor.visit(operation)
        );
        $(impl From<$read> for $crate::Op {
            fn from(read: $read) -> $crate::Op {
                $crate::Op::Read($crate::Read::Family(Reads::$read(read).into()))
            }
        })*
        $(impl From<$write> for $crate::Op {
            fn from(write: $write) -> $crate::Op {
                $crate::Op::Write($crate::Write::Family(Writes::$write(write).into()))
            }
        })*
    };
}

/// Registers the families: their rows for the table, and their operations for `Op`.
macro_rules! families {
    ($($variant:ident: $module:ident),*; $($plain:ident,)*) => {
        /// The rows of each family.
        pub(crate) const FAMILIES: &[&[base::row::Command]] =
            &[$($module::COMMANDS,)* $($plain::COMMANDS,)*];

        base::operation::choice!(
            "A read that a family declares.",
            FamilyRead { $($variant($module::Reads)),* },
            |visitor: ReadVisitor, family| family.visit(visitor)
        );
        base::operation::choice!(
            "A write that a family declares.",
            FamilyWrite { $($variant($module::Writes)),* },
            |visitor: WriteVisitor, family| family.visit(visitor)
        );
        $(
            impl From<$module::Reads> for FamilyRead {
                fn from(read: $module::Reads) -> FamilyRead {
                    FamilyRead::$variant(read)
                }
            }

            impl From<$module::Writes> for FamilyWrite {
                fn from(write: $module::Writes) -> FamilyWrite {
                    FamilyWrite::$variant(write)
                }
            }
        )*
    };
}

pub(crate) use {choice, families, operations};

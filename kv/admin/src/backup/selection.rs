//! Which keys a restore brings back.

use bytes::Bytes;
use kv_redis::database;
use std::collections::BTreeSet;

/// The keys that are named or have the prefix, within a database. The default is a full restore.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// Exact names.
    pub keys: BTreeSet<Bytes>,
    /// The beginning of further names.
    pub prefix: Option<Bytes>,
    /// `None`: all databases.
    pub database: Option<u8>,
}

impl Selection {
    /// Whether it names nothing, and so is for an empty cluster.
    pub fn is_full(&self) -> bool {
        *self == Selection::default()
    }

    /// Whether it has all keys of all databases. Then it has functions, scripts and indexes too.
    pub fn has_all(&self) -> bool {
        self.database.is_none() && self.has_all_names()
    }

    fn has_all_names(&self) -> bool {
        (self.prefix.as_ref()).map_or(self.keys.is_empty(), Bytes::is_empty)
    }

    /// Whether it has a key, as that is stored.
    pub fn contains(&self, key: &[u8]) -> bool {
        let (database, name) = database::split(key);
        let has_prefix = |prefix: &Bytes| name.starts_with(prefix);
        let has_name = || self.keys.contains(name) || self.prefix.as_ref().is_some_and(has_prefix);
        match database {
            ..database::COUNT => {
                self.database.is_none_or(|own| own == database)
                    && (self.has_all_names() || has_name())
            }
            _ => self.has_all(),
        }
    }
}

#[test]
fn names_and_a_prefix_add_up_and_a_database_narrows_them() {
    let stored = [
        (0, "a"),
        (0, "ab"),
        (0, "b"),
        (3, "a"),
        (database::CODE, "a"),
    ];
    for (keys, prefix, database, expected) in [
        (&[][..], None, None, "xxxxx"),
        (&[], Some(""), None, "xxxxx"),
        (&[], Some("a"), None, "xx-x-"),
        (&["a"], None, None, "x--x-"),
        (&["b"], Some("ab"), None, "-xx--"),
        (&["a"], None, Some(3), "---x-"),
        (&[], None, Some(0), "xxx--"),
    ] {
        let selection = Selection {
            keys: keys.iter().copied().map(Bytes::from).collect(),
            prefix: prefix.map(Bytes::from),
            database,
        };
        let has = |(of, name)| selection.contains(&database::key(of, &Bytes::from(name)));
        let found = String::from_iter(stored.map(|key| if has(key) { 'x' } else { '-' }));
        assert_eq!(found, expected, "{selection:?}");
    }
}

//! The users of a cluster and their rights.
//!
//! The controllers keep them as one table, [`Users`]:
//! [`Client::users`](crate::Client::users) reads it, and
//! [`Client::change_users`](crate::Client::change_users) changes it. While the table is empty,
//! everybody may do everything.
//!
//! These types are encoded with postcard: the order of variants and fields is the format of the
//! wire, of the controllers' state, and of backups.

#[doc(hidden)]
pub mod patch;
#[doc(hidden)]
pub mod rules;
#[doc(hidden)]
pub mod wire;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// The user whom a password without a name is for. If it has no password, clients that do not log
/// in have its rights.
pub const DEFAULT: &str = "default";
/// Most users. Below feature level 5 a cluster may have 1000.
pub const MAX_USERS: usize = 4000;
/// Most users below feature level 5.
#[doc(hidden)]
pub const MAX_USERS_BEFORE_PATCHES: usize = 1000;
/// Most grants of one user.
pub const MAX_GRANTS: usize = 64;
/// Longest name of a user, in bytes.
pub const MAX_NAME: usize = 64;
/// Most bytes of the encoded table.
pub const MAX_BYTES: usize = 1 << 20;

/// What a user may do. Each right includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Right {
    /// Read keys.
    Read,
    /// Read and change keys.
    Write,
    /// Everything, on all keys: also users, members, groups and backups.
    Admin,
}

/// A right on the keys that begin with a prefix. Its text is `read`, or `read=PREFIX`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Grant {
    /// The right.
    pub right: Right,
    /// Empty for all keys.
    pub prefix: Bytes,
}

/// One user.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct User {
    /// The Argon2id hash of the password, as a PHC string. Only [`DEFAULT`] may have none.
    pub hash: Option<String>,
    /// The user's rights.
    pub grants: BTreeSet<Grant>,
    /// A random number, by which servers keep the user's sessions apart from those of others.
    #[doc(hidden)]
    pub secret: u128,
}

/// All users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Users {
    /// The random id of the change that made this table; 0 before the first.
    pub change: u128,
    /// The users, by name.
    pub by_name: BTreeMap<String, User>,
}

impl User {
    /// A user with this hash of a password, and these rights.
    pub fn new(hash: Option<String>, grants: impl IntoIterator<Item = Grant>) -> User {
        User {
            hash,
            grants: grants.into_iter().collect(),
            secret: world::random::random_u128(),
        }
    }

    /// Whether the user has this right on `key`. The empty key stands for all keys.
    pub fn may(&self, right: Right, key: &[u8]) -> bool {
        match self.rules() {
            Some(rules) if right == Right::Admin => rules.make_admin(),
            rules => {
                self.is_granted(right, key)
                    || rules.is_some_and(|rules| rules.own().gives(right, key))
            }
        }
    }

    /// The same without its rules.
    #[doc(hidden)]
    pub fn is_granted(&self, right: Right, key: &[u8]) -> bool {
        self.plain_grants()
            .any(|grant| grant.right >= right && key.starts_with(&grant.prefix))
    }

    /// The grants in words, separated by spaces.
    pub fn rights(&self) -> String {
        let grants: Vec<String> = self.grants.iter().map(Grant::to_string).collect();
        grants.join(" ")
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User({})", self.rights())
    }
}

/// Checks the name of a user.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
    match (1..=MAX_NAME).contains(&name.len()) && name.chars().all(is_plain) {
        true => Ok(()),
        false => Err(format!(
            "the name of a user has 1 to {MAX_NAME} letters, digits, `-`, `_`, `.` and `@`"
        )),
    }
}

impl Users {
    /// Checks the limits, and that somebody can still change the table.
    pub fn check(&self) -> Result<(), String> {
        patch::Tally::of(self).check(self.change, &self.by_name)
    }
}

impl Grant {
    /// This right on the keys that begin with `prefix`.
    pub fn new(right: Right, prefix: impl Into<Bytes>) -> Grant {
        let prefix = prefix.into();
        Grant { right, prefix }
    }

    fn check(&self) -> Result<(), String> {
        match self.right == Right::Admin && !self.prefix.is_empty() {
            true => Err("admin holds for the whole cluster: for a prefix, grant write".into()),
            false => Ok(()),
        }
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Right::Read => "read",
            Right::Write => "write",
            Right::Admin => "admin",
        })
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(rules) = rules::Rules::of(self) {
            return write!(f, "acl({rules})");
        }
        let prefix = String::from_utf8_lossy(&self.prefix);
        match self.prefix.is_empty() {
            true => write!(f, "{}", self.right),
            false => write!(f, "{}={}", self.right, prefix.escape_debug()),
        }
    }
}

impl FromStr for Grant {
    type Err = String;

    fn from_str(text: &str) -> Result<Grant, String> {
        let (right, prefix) = match text.split_once('=') {
            // An unset variable of the shell must not grant all keys.
            Some((_, "")) => return Err("the prefix is empty: for all keys, leave out `=`".into()),
            parts => parts.unwrap_or((text, "")),
        };
        let right = match right {
            "read" => Right::Read,
            "write" => Right::Write,
            "admin" => Right::Admin,
            _ => return Err("expected read, write, admin, read=PREFIX or write=PREFIX".into()),
        };
        let grant = Grant::new(right, prefix.to_owned());
        grant.check().map(|()| grant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(grants: &[&str]) -> User {
        let grants = grants.iter().map(|text| text.parse().expect("a grant"));
        User::new(Some("hash".into()), grants)
    }

    #[test]
    fn a_right_includes_the_lower_ones_on_its_prefix_only() {
        let user = user(&["write=a:", "read=b=c"]);
        let may = |key: &str| [Right::Read, Right::Write].map(|r| user.may(r, key.as_bytes()));
        assert_eq!(may("a:1"), [true, true]);
        assert_eq!(may("b=cd"), [true, false]);
        for other in ["a", "", "xa:"] {
            assert_eq!(may(other), [false, false], "{other}");
        }
        assert!(!user.may(Right::Admin, b"a:1"));
    }

    #[test]
    fn a_grant_is_never_wider_than_it_was_meant() {
        for wrong in ["write=", "admin=a:", "all", "", "=a"] {
            assert!(wrong.parse::<Grant>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_table_with_users_has_an_admin() {
        let mut users = Users::default();
        assert_eq!(users.check(), Ok(()));
        users.by_name.insert("app".into(), user(&["write"]));
        assert!(users.check().is_err());
        users.by_name.insert("root".into(), user(&["admin"]));
        assert_eq!(users.check(), Ok(()));
        users.by_name.insert("x".into(), User::new(None, []));
        assert!(users.check().is_err());
    }

    /// Controllers, servers and backups store these bytes.
    #[test]
    fn the_encoding_stays() {
        let mut users = Users::default();
        let user = User {
            secret: 5,
            ..user(&["write=a"])
        };
        users.change = 7;
        users.by_name.insert("u".into(), user);
        let bytes = b"\x07\x01\x01u\x01\x04hash\x01\x01\x01a\x05";
        assert_eq!(world::codec::encode(&users), &bytes[..]);
    }
}

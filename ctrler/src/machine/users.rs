//! The rows of the users. Below [`PATCH_LEVEL`] one row has the whole table. From there on it has
//! only the id of the last change, and each user has a row of its own.

use super::Controller;
use crate::history::{damaged, decode_row, encode_row};
use bytes::Bytes;
use ctrler_client::users::Users;
use ctrler_client::users::patch::{Patch, Tally};
use ctrler_client::users::wire::Response;
use raft::store::{Rows, StoreError};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use world::codec::encode;

/// The feature level from which on a cluster can have users.
pub(crate) const USERS_LEVEL: u32 = 3;
/// The one from which on their changes are logged, stored and sent as patches.
pub(crate) const PATCH_LEVEL: u32 = 5;

/// Begins a [`Query`]. No request has these bytes.
pub(super) const QUERY: &[u8] = b"\xffusers";
const TABLE: &[u8] = b"u";
const USER: u8 = b'v';
/// Most changes, and most names in them, that are remembered. A server that has missed more gets
/// the whole table.
const RECENT: usize = 1024;

/// A question about the users. The reply is a [`Response`], except to the last.
#[derive(Serialize, Deserialize)]
pub(crate) enum Query {
    /// The table.
    Table,
    /// The table, unless it is that of this change.
    TableUnless(u128),
    /// The same, or a patch.
    Since(u128),
    /// See [`Request::Excerpt`](ctrler_client::users::wire::Request::Excerpt).
    Excerpt(Vec<String>),
    /// Whether a patch can be applied. The reply is a [`Judged`].
    Judge(Patch),
}

/// The users that a patch replaces, and the number of all after it. Or else the final answer.
pub(crate) type Judged = Result<(Users, usize), Response>;

impl Query {
    pub(crate) fn to_bytes(&self) -> Bytes {
        [QUERY, &encode(self)].concat().into()
    }
}

/// Cached from the rows.
#[derive(Default)]
pub(super) struct Table {
    users: Users,
    tally: Tally,
    /// The last patches, oldest first: the change that each has followed, and its names. They are
    /// in no row, and only shorten answers.
    recent: VecDeque<(u128, Vec<String>)>,
    recent_names: usize,
}

fn key(name: &str) -> Vec<u8> {
    [&[USER], name.as_bytes()].concat()
}

impl Table {
    pub(super) fn is_empty(&self) -> bool {
        self.users.by_name.is_empty()
    }

    pub(super) fn load(rows: &Rows) -> Result<Table, StoreError> {
        let damage = || damaged("users", 0, "does not decode");
        let mut users = Users::default();
        if let Some(row) = rows.get(TABLE)? {
            users = decode_row(&row).ok_or_else(damage)?;
        }
        for (key, row) in rows.range(&[USER], &[USER + 1], usize::MAX, usize::MAX)? {
            let name = String::from_utf8(key[1..].to_vec()).map_err(|_| damage())?;
            (users.by_name).insert(name, decode_row(&row).ok_or_else(damage)?);
        }
        Ok(Table::new(users))
    }

    fn new(users: Users) -> Table {
        Table {
            tally: Tally::of(&users),
            users,
            ..Table::default()
        }
    }

    /// Gives each user its row, when the cluster reaches [`PATCH_LEVEL`].
    pub(super) fn split(&self, rows: &mut Rows) -> Result<(), StoreError> {
        match self.users.by_name.is_empty() {
            true => Ok(()),
            false => put(rows, &Patch::between(&Users::default(), &self.users)),
        }
    }

    fn patch(&mut self, rows: &mut Rows, patch: Patch) -> Result<(), StoreError> {
        put(rows, &patch)?;
        self.tally = self.tally.patched(&self.users, &patch);
        patch.apply(&mut self.users);
        self.recent_names += patch.by_name.len();
        (self.recent).push_back((patch.after, patch.by_name.into_keys().collect()));
        while self.recent.len().max(self.recent_names) > RECENT
            && let Some((_, names)) = self.recent.pop_front()
        {
            self.recent_names -= names.len();
        }
        Ok(())
    }

    /// The answer to a change that is for another table, or has been made.
    fn refusal(&self, after: u128, change: u128) -> Option<Response> {
        (self.users.change != after).then_some(match self.users.change == change {
            true => Response::Replaced,
            false => Response::Outdated,
        })
    }

    pub(super) fn read(&self, query: Query) -> Bytes {
        let users = &self.users;
        let whole = || Response::Users(users.clone());
        let response = match query {
            Query::TableUnless(known) | Query::Since(known) if known == users.change => {
                Response::Unchanged
            }
            Query::Table | Query::TableUnless(_) => whole(),
            Query::Since(known) => self.since(known).map_or_else(whole, Response::Patch),
            Query::Excerpt(names) => {
                let other = users.by_name.keys().find(|name| !names.contains(name));
                Response::Users(self.excerpt(names.iter().chain(other)))
            }
            Query::Judge(patch) => return encode(&self.judge(&patch)),
        };
        response.to_bytes()
    }

    fn since(&self, known: u128) -> Option<Patch> {
        let first = self.recent.iter().rposition(|(after, _)| *after == known)?;
        let names = self.recent.range(first..).flat_map(|(_, names)| names);
        Some(Patch::of(&self.users, known, names))
    }

    fn excerpt<'a>(&self, names: impl Iterator<Item = &'a String>) -> Users {
        let mut excerpt = Users::default();
        Patch::of(&self.users, 0, names).apply(&mut excerpt);
        excerpt
    }

    fn judge(&self, patch: &Patch) -> Judged {
        if let Some(refusal) = self.refusal(patch.after, patch.change) {
            return Err(refusal);
        }
        let tally = self.tally.patched(&self.users, patch);
        let checked = tally.check(patch.change, patch.users());
        checked.map_err(Response::Invalid)?;
        Ok((self.excerpt(patch.by_name.keys()), tally.users()))
    }
}

fn put(rows: &mut Rows, patch: &Patch) -> Result<(), StoreError> {
    for (name, user) in &patch.by_name {
        match user {
            Some(user) => rows.put(&key(name), &encode_row(user))?,
            None => _ = rows.delete(&key(name))?,
        }
    }
    let mut table = Users::default();
    table.change = patch.change;
    rows.put(TABLE, &encode_row(&table))
}

impl Controller {
    pub(super) fn replace_users(
        &mut self,
        rows: &mut Rows,
        after: u128,
        users: Users,
    ) -> Result<Bytes, StoreError> {
        if let Some(refusal) = self.users.refusal(after, users.change) {
            return Ok(refusal.to_bytes());
        }
        if self.level >= PATCH_LEVEL {
            return self.patch_users(rows, Patch::between(&self.users.users, &users));
        }
        rows.put(TABLE, &encode_row(&users))?;
        self.users = Table::new(users);
        Ok(Response::Replaced.to_bytes())
    }

    pub(super) fn patch_users(
        &mut self,
        rows: &mut Rows,
        patch: Patch,
    ) -> Result<Bytes, StoreError> {
        if let Some(refusal) = self.users.refusal(patch.after, patch.change) {
            return Ok(refusal.to_bytes());
        }
        self.users.patch(rows, patch)?;
        Ok(Response::Replaced.to_bytes())
    }
}

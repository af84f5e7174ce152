//! Changes of the table that cost by the users whom they concern, and not by all. The order of
//! fields is the format of the wire, of the controllers' log, and of each server's file.

use super::{DEFAULT, Grant, MAX_BYTES, MAX_GRANTS, MAX_USERS, Right, User, Users, check_name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use world::codec::encode;

/// What makes one table of another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patch {
    /// The [change](Users::change) of the table that it is for.
    pub after: u128,
    /// That of the table that it makes.
    pub change: u128,
    /// The users that differ. `None`: it is removed.
    pub by_name: BTreeMap<String, Option<User>>,
}

/// How a server's copy of the table gets up to date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// It is replaced.
    Table(Users),
    /// It is patched.
    Patch(Patch),
}

/// What the limits of a table are judged by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    users: usize,
    admins: usize,
    bytes: usize,
}

impl Patch {
    /// One that leaves the table of this change as it is.
    pub fn empty(change: u128) -> Patch {
        Patch {
            after: change,
            change,
            by_name: BTreeMap::new(),
        }
    }

    /// The one that makes `new` of `old`.
    pub fn between(old: &Users, new: &Users) -> Patch {
        let names = old.by_name.keys().chain(new.by_name.keys());
        let differ = names.filter(|name| old.by_name.get(*name) != new.by_name.get(*name));
        Patch::of(new, old.change, differ)
    }

    /// The one that makes `new` of the table of the change `after`, in which only these differ.
    pub fn of<'a>(new: &Users, after: u128, names: impl Iterator<Item = &'a String>) -> Patch {
        let present = |name: &String| (name.clone(), new.by_name.get(name).cloned());
        Patch {
            after,
            change: new.change,
            by_name: names.map(present).collect(),
        }
    }

    /// Changes the table that it is for.
    pub fn apply(&self, users: &mut Users) {
        users.change = self.change;
        for (name, user) in &self.by_name {
            match user {
                Some(user) => users.by_name.insert(name.clone(), user.clone()),
                None => users.by_name.remove(name),
            };
        }
    }

    /// Adds the patch that follows it.
    pub fn append(&mut self, next: Patch) {
        self.change = next.change;
        self.by_name.extend(next.by_name);
    }

    /// The users that it adds or changes.
    pub fn users(&self) -> impl Iterator<Item = (&String, &User)> {
        let all = self.by_name.iter();
        all.filter_map(|(name, user)| Some((name, user.as_ref()?)))
    }
}

impl From<Users> for News {
    fn from(users: Users) -> News {
        News::Table(users)
    }
}

impl Tally {
    /// That of a table.
    pub fn of(users: &Users) -> Tally {
        let mut tally = Tally::default();
        for (name, user) in &users.by_name {
            tally.count(name, user, 1);
        }
        tally
    }

    /// What a patch makes of it. `users`: the table before.
    pub fn patched(mut self, users: &Users, patch: &Patch) -> Tally {
        for (name, new) in &patch.by_name {
            for (user, sign) in [(users.by_name.get(name), -1), (new.as_ref(), 1)] {
                if let Some(user) = user {
                    self.count(name, user, sign);
                }
            }
        }
        self
    }

    fn count(&mut self, name: &str, user: &User, sign: isize) {
        let add = |sum: &mut usize, own| *sum = sum.saturating_add_signed(sign * own as isize);
        add(&mut self.users, 1);
        add(&mut self.admins, user.may(Right::Admin, b"").into());
        add(&mut self.bytes, encode(&(name, user)).len());
    }

    /// The number of users.
    pub fn users(self) -> usize {
        self.users
    }

    /// Checks the limits of the table of this change, and that somebody can still change it.
    /// `changed`: its users that have not been checked before.
    pub fn check<'a>(
        self,
        change: u128,
        changed: impl IntoIterator<Item = (&'a String, &'a User)>,
    ) -> Result<(), String> {
        if self.users > MAX_USERS || encode(&(change, self.users)).len() + self.bytes > MAX_BYTES {
            return Err(format!(
                "a cluster may have {MAX_USERS} users, in {MAX_BYTES} bytes"
            ));
        }
        for (name, user) in changed {
            check_name(name)?;
            if user.hash.is_none() && name != DEFAULT {
                return Err(format!("only the user {DEFAULT} may have no password"));
            }
            if user.grants.len() > MAX_GRANTS {
                return Err(format!("a user may have {MAX_GRANTS} grants"));
            }
            user.grants.iter().try_for_each(Grant::check)?;
        }
        match self.users == 0 || self.admins > 0 {
            true => Ok(()),
            false => Err("no user would have the right admin, and nobody could grant it".into()),
        }
    }
}

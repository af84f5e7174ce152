//! The users of a cluster as a manifest has them, and how they are put back.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ctrler_client::users::{Grant, User, Users};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The users of a backup, by name.
pub type SavedUsers = BTreeMap<String, SavedUser>;

/// A user in a backup.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedUser {
    /// The hash of the password, as a PHC string.
    hash: Option<String>,
    grants: Vec<SavedGrant>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedGrant {
    /// `read`, `write` or `admin`.
    right: String,
    prefix_base64: String,
}

/// Without the hash, which is a secret.
impl std::fmt::Debug for SavedUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SavedUser({:?})", self.grants)
    }
}

/// The users of a cluster, for its backup.
pub fn saved(users: &Users) -> SavedUsers {
    let grant = |grant: &Grant| SavedGrant {
        right: grant.right.to_string(),
        prefix_base64: STANDARD.encode(&grant.prefix),
    };
    let user = |(name, user): (&String, &User)| {
        let (hash, grants) = (user.hash.clone(), user.grants.iter().map(grant).collect());
        (name.clone(), SavedUser { hash, grants })
    };
    users.by_name.iter().map(user).collect()
}

/// Adds the users of a backup that a cluster does not have, and returns their number. Those that it
/// has stay as they are: one of them is restoring it. The user without a password is added only to
/// a cluster without users, because it would open one that is closed.
///
/// # Errors
/// A grant cannot be read, or the table would exceed a limit.
pub fn add_missing(saved: &SavedUsers, users: &mut Users) -> Result<usize, String> {
    let grant = |saved: &SavedGrant| {
        let right = saved.right.parse::<Grant>()?.right;
        let prefix = STANDARD.decode(&saved.prefix_base64);
        Ok(Grant::new(
            right,
            prefix.map_err(|error| error.to_string())?,
        ))
    };
    let before = users.by_name.len();
    for (name, user) in saved {
        let grants: Result<Vec<Grant>, String> = user.grants.iter().map(grant).collect();
        let grants = grants.map_err(|reason| format!("a grant of the user {name:?}: {reason}"))?;
        if user.hash.is_some() || before == 0 {
            let entry = users.by_name.entry(name.clone());
            entry.or_insert_with(|| User::new(user.hash.clone(), grants));
        }
    }
    users.check().map(|()| users.by_name.len() - before)
}

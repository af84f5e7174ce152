//! A server's copy of the users, and what its file lacks of it. Pure.

use super::rights::{Caller, Denied, Named, Rights};
use ctrler_client::users::patch::Patch;
use ctrler_client::users::{MAX_USERS, Users};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) struct Known {
    /// Patched in place. Whoever holds it across a change has it copied.
    users: Arc<Users>,
    /// The users that connections have asked for. These hold one user each, and never the table.
    shared: BTreeMap<String, Arc<Named>>,
    /// What has changed since the last save. `None`: the file needs the whole table.
    unsaved: Option<Patch>,
}

impl Known {
    /// A table that the file lacks.
    pub(super) fn new(users: Users) -> Known {
        Known {
            users: Arc::new(users),
            shared: BTreeMap::new(),
            unsaved: None,
        }
    }

    /// One that it has.
    pub(super) fn loaded(users: Users) -> Known {
        let mut known = Known::new(users);
        known.take_unsaved();
        known
    }

    pub(super) fn users(&self) -> &Arc<Users> {
        &self.users
    }

    pub(super) fn user(&mut self, name: &str) -> Option<Arc<Named>> {
        if let Some(named) = self.shared.get(name) {
            return Some(named.clone());
        }
        let (name, user) = (name.to_owned(), self.users.by_name.get(name)?.clone());
        let entry = self.shared.entry(name.clone());
        Some(entry.or_insert(Arc::new(Named { name, user })).clone())
    }

    pub(super) fn rights(&mut self, caller: Caller<'_>) -> Result<Rights, Denied> {
        match self.users.by_name.is_empty() {
            true => Ok(Rights::all()),
            false => Rights::of(caller, |name| self.user(name)),
        }
    }

    /// Takes in a patch that was made for this table.
    pub(super) fn patch(&mut self, patch: Patch) {
        for name in patch.by_name.keys() {
            self.shared.remove(name);
        }
        patch.apply(Arc::make_mut(&mut self.users));
        if let Some(unsaved) = &mut self.unsaved {
            unsaved.append(patch);
        }
        (self.unsaved).take_if(|unsaved| unsaved.by_name.len() > MAX_USERS);
    }

    /// What is to be saved, and counts as saved from now on. `None`: the whole table.
    pub(super) fn take_unsaved(&mut self) -> Option<Patch> {
        self.unsaved.replace(Patch::empty(self.users.change))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ctrler_client::users::User;

    fn set(after: u128, name: &str) -> Patch {
        Patch {
            after,
            change: after + 1,
            by_name: [(name.to_owned(), Some(User::new(None, [])))].into(),
        }
    }

    #[test]
    fn a_change_copies_no_other_user_whatever_connections_hold() {
        let mut known = Known::loaded(Users::default());
        known.patch(set(0, "ann"));
        known.patch(set(1, "bob"));
        let [ann, bob] = ["ann", "bob"].map(|name| known.user(name).expect("a user"));
        let table = Arc::as_ptr(known.users());
        known.patch(set(2, "bob"));
        assert_eq!(Arc::as_ptr(known.users()), table);
        assert!(Arc::ptr_eq(&known.user("ann").expect("a user"), &ann));
        assert_ne!(known.user("bob").expect("a user").user, bob.user);
    }

    #[test]
    fn changes_that_a_disk_has_not_taken_yet_become_one() {
        let mut known = Known::loaded(Users::default());
        for (after, name) in (0..).zip(["ann", "bob", "ann"]) {
            known.patch(set(after, name));
        }
        let (unsaved, mut saved) = (known.take_unsaved().expect("a patch"), Users::default());
        unsaved.apply(&mut saved);
        assert_eq!((unsaved.after, &saved), (0, &**known.users()));
        assert_eq!(known.take_unsaved(), Some(Patch::empty(3)));
    }
}

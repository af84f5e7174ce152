//! From a caller and the table of users to what the caller may do. Pure.

use ctrler_client::users::rules::Rules;
use ctrler_client::users::{DEFAULT, Grant, Right, User, Users};
use std::collections::BTreeSet;
use std::sync::Arc;
use world::net::Hello;
use world::net::credentials::{DENIED, Login};

/// Stands between the user and the right in a refusal. `kvctl` tells it from a bad login by this.
pub const LACKS_RIGHT: &str = " lacks the right ";
/// Most bytes of a key that a refusal repeats.
const SHOWN: usize = 128;

/// Who sends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller<'a> {
    /// A server of the cluster, or somebody with a server's certificate.
    Server,
    /// Somebody who has not logged in.
    Anonymous,
    /// A user, with the ticket of its login.
    User(&'a str, Option<u128>),
}

impl<'a> Caller<'a> {
    /// The sender of a hello that a server has taken.
    pub fn of(peer: &'a Hello) -> Caller<'a> {
        match &peer.credentials.login {
            _ if peer.is_server() => Caller::Server,
            Login::User { name, .. } => Caller::User(name, peer.origin.ticket),
            _ => Caller::Anonymous,
        }
    }
}

/// Why a caller has no rights.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The server is new, and has not reached the controllers. Keys must wait.
    #[error("this server has not heard from the controllers yet who the users are")]
    NotYet,
    /// The caller has not logged in.
    #[error("this cluster takes only users who log in")]
    NoLogin,
    /// The caller comes from beyond loopback, and no password is checked.
    #[error(
        "Holdfast is in protected mode: beyond loopback it serves only users who log in with a \
         password. Add one on a server's own machine, with `kvctl user add` or `ACL SETUSER`. Or \
         start the servers with --insecure, if everybody who can reach them may use them"
    )]
    Protected,
    /// It has logged in before there were users, and must do so again.
    #[error("the cluster has got users since this connection began: log in again")]
    Unchecked,
    /// Its login holds no more.
    #[error("the user has been removed, or has got another password")]
    LoggedOut,
    /// The login has failed.
    #[error("wrong user name or password")]
    WrongPassword,
    /// The login was not tried.
    #[error("too many logins have failed: try again later")]
    Throttled,
}

/// What a caller may do.
#[derive(Clone, Debug)]
pub struct Rights(Holder);

#[derive(Clone, Debug)]
enum Holder {
    All,
    Nobody,
    User(Arc<Named>),
}

/// A user with its name.
#[derive(Debug)]
pub(super) struct Named {
    pub(super) name: String,
    pub(super) user: User,
}

/// Stands for a user's present password: the end of its salted hash.
pub fn ticket(user: &User) -> u128 {
    let end = user
        .hash
        .iter()
        .flat_map(|hash| hash.bytes().rev().take(16));
    end.fold(0, |ticket, byte| ticket << 8 | u128::from(byte))
}

/// The reason of [`Rights::check`] for a log, which more people read than may read keys.
pub(super) fn without_key(why: &str) -> &str {
    let why = why.strip_prefix(DENIED).unwrap_or(why);
    why.split(" on the key '").next().unwrap_or(why)
}

impl Rights {
    /// Those of a server, and of everybody in a cluster without users.
    pub fn all() -> Rights {
        Rights(Holder::All)
    }

    /// Those of nobody.
    pub fn none() -> Rights {
        Rights(Holder::Nobody)
    }

    /// Those of a user without a name who has these grants.
    pub fn granted(grants: BTreeSet<Grant>) -> Rights {
        Rights::named("", User::new(None, grants))
    }

    fn named(name: &str, user: User) -> Rights {
        let name = name.to_owned();
        Rights(Holder::User(Arc::new(Named { name, user })))
    }

    /// What [`Rights::granted`] makes the same rights of. `None`: they allow all commands on keys.
    pub fn grants(&self) -> Option<BTreeSet<Grant>> {
        let own = || self.user().map(|(_, user)| user.grants.clone());
        (!self.may(Right::Write, b"") || self.rules().is_some()).then(|| own().unwrap_or_default())
    }

    /// Those of a caller in a cluster that has users. `find` looks one up.
    pub(super) fn of(
        caller: Caller<'_>,
        find: impl FnOnce(&str) -> Option<Arc<Named>>,
    ) -> Result<Rights, Denied> {
        let (name, shown, denied) = match caller {
            Caller::Server => return Ok(Rights::all()),
            Caller::Anonymous => (DEFAULT, 0, Denied::NoLogin),
            Caller::User(_, None) => return Err(Denied::Unchecked),
            Caller::User(name, Some(shown)) => (name, shown, Denied::LoggedOut),
        };
        let named = find(name).ok_or(denied)?;
        let user = &named.user;
        let is_off = || user.rules().is_some_and(|rules| !rules.has("on"));
        match caller {
            Caller::Anonymous if is_off() => Err(denied),
            _ if ticket(user) == shown => Ok(Rights(Holder::User(named))),
            _ => Err(denied),
        }
    }

    /// The user's name and record, unless the caller is no user.
    pub fn user(&self) -> Option<(&str, &User)> {
        match &self.0 {
            Holder::User(named) => Some((&named.name, &named.user)),
            Holder::All | Holder::Nobody => None,
        }
    }

    /// The user's rules, if it has any.
    pub fn rules(&self) -> Option<Rules<'_>> {
        self.user()?.1.rules()
    }

    /// Those of a user of a table, whether or not it can log in.
    pub fn of_user(users: Arc<Users>, name: &str) -> Rights {
        let user = users.by_name.get(name).cloned();
        user.map_or(Rights::none(), |user| Rights::named(name, user))
    }

    /// Whether the caller has this right on `key`. The empty key stands for all keys.
    pub fn may(&self, right: Right, key: &[u8]) -> bool {
        match &self.0 {
            Holder::All => true,
            Holder::Nobody => false,
            Holder::User(named) => named.user.may(right, key),
        }
    }

    /// The same on the Redis ports, where the selectors of its rules count too.
    pub fn may_by_any_rule(&self, right: Right, key: &[u8]) -> bool {
        self.may(right, key)
            || self
                .user()
                .is_some_and(|(_, user)| user.may_by_any_rule(right, key))
    }

    /// Like [`Rights::may_by_any_rule`] for all keys, with the reason.
    pub fn check_all_keys(&self, right: Right) -> Result<(), String> {
        self.check(right, b"")
            .or_else(|why| self.may_by_any_rule(right, b"").then_some(()).ok_or(why))
    }

    /// Checks that the caller has any right on any key.
    pub fn check_any(&self) -> Result<(), String> {
        match self.user().is_some_and(|(_, user)| !user.grants.is_empty()) {
            true => Ok(()),
            false => self.check(Right::Read, b""),
        }
    }

    /// Like [`Rights::may`], with the reason.
    pub fn check(&self, right: Right, key: &[u8]) -> Result<(), String> {
        if self.may(right, key) {
            return Ok(());
        }
        let name = self.user().map_or("", |(name, _)| name);
        let lacks = format!("{DENIED}the user {name}{LACKS_RIGHT}{right}");
        Err(match (right, &key[..key.len().min(SHOWN)]) {
            (Right::Admin, _) => lacks,
            (_, []) => format!("{lacks} on all keys"),
            (_, key) => format!("{lacks} on the key '{}'", key.escape_ascii()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::known::Known;

    fn rights_in(users: Users, caller: Caller<'_>) -> Result<Rights, Denied> {
        Known::new(users).rights(caller)
    }

    fn table(users: &[(&str, Option<&str>)]) -> Users {
        let mut table = Users::default();
        for (name, hash) in users {
            let grant = "read=a".parse().expect("a grant");
            let user = User::new(hash.map(str::to_owned), [grant]);
            table.by_name.insert(name.to_string(), user);
        }
        table
    }

    #[test]
    fn a_login_lasts_as_long_as_its_user_and_password() {
        let before = table(&[("ann", Some("first"))]);
        let ann = Caller::User("ann", Some(ticket(&before.by_name["ann"])));
        let rights = rights_in(before.clone(), ann).expect("logged in");
        assert!(rights.may(Right::Read, b"ab") && !rights.may(Right::Read, b"b"));
        for after in [[("ann", Some("second"))], [("bob", Some("first"))]] {
            assert_eq!(rights_in(table(&after), ann).err(), Some(Denied::LoggedOut));
        }
        let unchecked = rights_in(before, Caller::User("ann", None));
        assert_eq!(unchecked.err(), Some(Denied::Unchecked));
    }

    #[test]
    fn without_a_login_there_are_only_the_rights_of_a_default_user_without_a_password() {
        let of = |users| rights_in(table(users), Caller::Anonymous);
        assert!(of(&[]).expect("open").may(Right::Admin, b""));
        let rights = of(&[(DEFAULT, None)]).expect("the default user");
        assert!(rights.may(Right::Read, b"a") && !rights.may(Right::Write, b"a"));
        assert_eq!(of(&[(DEFAULT, Some("x"))]).err(), Some(Denied::NoLogin));
        assert_eq!(of(&[("ann", Some("x"))]).err(), Some(Denied::NoLogin));
    }
}

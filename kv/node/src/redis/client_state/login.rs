//! Who a connection is, and which requests it may send: AUTH, NOAUTH, NOPERM.

use super::change::Change;
use super::user::{Login, rights_of};
use super::{ClientState, Completion, Dispatched, Phase};
use crate::redis::acl::{self, Denial, needs};
use crate::redis::clients::Client;
use crate::redis::port::Port;
use bytes::Bytes;
use ctrler::access::{Denied, Guard, Rights, audit};
use ctrler_client::users::{DEFAULT, Right, Users};
use kv_redis::Reply;
use kv_redis::table::{self, Action, Cluster, Command, Control, Local, Remote};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::Notify;
use world::clock::{Duration, sleep};
use world::net::BoxFuture;
use world::net::trust::needs_credentials;
use world::sync::lock;

const WRONGPASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const HELLO_NOAUTH: &str = "NOAUTH HELLO needs a login first, or its option AUTH <user> <pass>";

/// Time after which a connection that logs in looks whether its client is still there.
const LONG_LOGIN: Duration = Duration::from_secs(1);
/// A port is crowded when it has more than one in so many of the server's connections.
const CROWDED: usize = 4;

/// Checks a request by its user's rules, and what its command [`needs`].
pub(super) fn check_command(
    rights: &Rights,
    command: &Command,
    request: &[Bytes],
) -> Result<(), Denial> {
    let has_rules = rights.rules().is_some();
    if has_rules {
        acl::check(rights, command, request)?;
    } else if rights.may(Right::Admin, b"") {
        return Ok(());
    } else if uses_code(command) {
        rights.check_any().map_err(Denial::Grant)?;
    }
    // Rules name the commands of an admin one by one.
    let needed = needs(command).filter(|right| *right != Right::Admin || !has_rules);
    needed.map_or(Ok(()), |right| {
        rights.check_all_keys(right).map_err(Denial::Grant)
    })
}

/// Whether it runs, loads, shows or ends Lua. That is not for a user who has no right at all.
fn uses_code(command: &Command) -> bool {
    matches!(
        command.action,
        Action::Script(..) | Action::Remote(Remote::Library(_)) | Action::Local(Local::Kill(_))
    )
}

/// Whether a server answers it that has not heard who the users are.
fn is_harmless(command: &Command) -> bool {
    let is_about_keys = matches!(
        command.action,
        Action::Parse(_)
            | Action::Script(..)
            | Action::Search(_)
            | Action::Remote(Remote::AllKeys(_) | Remote::Library(_) | Remote::Pubsub(_))
            | Action::Remote(Remote::Cluster(
                Cluster::GetKeysInSlot | Cluster::CountKeysInSlot
            ))
            | Action::Control(Control::Watch | Control::Exec)
    );
    !is_about_keys && needs(command).is_none()
}

/// Ends a connection whose client has hung up during a long login, when the port gets crowded:
/// clients that give up and connect again must not use up the connections. Until then it stays, for
/// the client may have closed only its own direction.
async fn close_if_abandoned(port: &Port, client: &Client) -> Infallible {
    sleep(LONG_LOGIN).await;
    client.interrupt.set_logging_in(true);
    client.interrupt.gone().await;
    while port.clients.count() <= port.limits.max_connections / CROWDED {
        sleep(LONG_LOGIN).await;
    }
    client.killed().notify_one();
    std::future::pending().await
}

impl ClientState {
    pub(super) fn guard(&self) -> &Guard {
        self.port.store.guard()
    }

    /// Resolves when the server has heard who the users are, or after the time of a command.
    /// `None`: it has heard.
    pub(in crate::redis) fn hearing(&self) -> Option<BoxFuture<()>> {
        if self.guard().change().is_some() {
            return None;
        }
        let (guard, limit) = (self.guard().clone(), self.port.store.timeout());
        Some(Box::pin(async move { guard.heard(limit).await }))
    }

    /// Whether it has waited long for the check of a password.
    pub(in crate::redis) fn is_logging_in(&self) -> bool {
        self.client.interrupt.is_logging_in()
    }

    /// Whether the reply to a request depends on who the users are.
    pub(in crate::redis) fn needs_users(request: &[Bytes]) -> bool {
        let is_auth = |word: &Bytes| word.eq_ignore_ascii_case(b"auth");
        table::named(request).is_some_and(|command| match command.action {
            Action::Local(Local::Auth | Local::Hello) => request.iter().any(is_auth),
            _ => !is_harmless(command),
        })
    }

    /// What this connection may do now.
    pub(super) fn present_rights(&self) -> Result<Rights, Denied> {
        rights_of(self.guard(), self.login.as_ref(), self.from)
    }

    /// Whether this connection may send `MONITOR` now.
    pub(in crate::redis) fn may_monitor(&self) -> bool {
        let (rights, row) = (self.present_rights().ok(), table::find(b"monitor"));
        rights
            .zip(row)
            .is_some_and(|(rights, row)| check_command(&rights, row, &[]).is_ok())
    }

    /// Looks up the rights for a request. Returns what becomes of it instead, if it is refused or
    /// is a login.
    pub(super) fn admit(&mut self, command: &Command, request: &[Bytes]) -> Option<Dispatched> {
        if let Some(login) = self.log_in(command, request) {
            return Some(login);
        }
        let is_hello = matches!(command.action, Action::Local(Local::Hello));
        let refusal = match self.present_rights() {
            Ok(rights) => {
                self.rights = rights;
                self.deny(&check_command(&self.rights, command, request).err()?)
            }
            Err(Denied::NotYet) if is_harmless(command) && !needs_credentials(self.from) => {
                return None;
            }
            Err(denied @ Denied::Protected) => {
                let reply = Reply::Error(format!("DENIED {denied}"));
                return Some(Dispatched::Quit(Completion::reply(reply)));
            }
            Err(denied @ Denied::NotYet) => self.port.store.unavailable(&denied.to_string()),
            Err(_) if is_hello => Reply::Error(HELLO_NOAUTH.into()),
            Err(_) if command.has("no_auth") => return None,
            Err(Denied::NoLogin) => Reply::Error("NOAUTH Authentication required.".into()),
            // Clients log in again when they connect again.
            Err(denied) => {
                let reply = Reply::Error(format!("NOAUTH {denied}"));
                return Some(Dispatched::Quit(Completion::reply(reply)));
            }
        };
        match command.action {
            Action::Control(Control::Watch) => self.watched.refused = true,
            Action::Control(Control::Exec) => {
                self.transaction = None;
                self.watched.clear();
            }
            _ => {}
        }
        Some(self.refuse(refusal))
    }

    /// Logs a reply that refuses its request for lack of a right, or of a login.
    pub(super) fn log_denial(&self, reply: &Reply) {
        if let Reply::Error(text) = reply
            && let Some(("NOPERM" | "NOAUTH" | "DENIED", why)) = text.split_once(' ')
        {
            let user = self.login.as_ref().map(|login| &*login.name);
            self.guard()
                .log_denial(&audit::who_at(user, self.from), why);
        }
    }

    /// Begins AUTH, or HELLO with its option AUTH, unless the cluster has no users.
    fn log_in(&mut self, command: &Command, request: &[Bytes]) -> Option<Dispatched> {
        let (name, password, hello) = match (command.action, &request[1..]) {
            (Action::Local(Local::Auth), [password]) => (DEFAULT.as_bytes(), password, None),
            (Action::Local(Local::Auth), [name, password]) => (&name[..], password, None),
            (Action::Local(Local::Hello), args) => {
                // Behind the version. SETNAME, the only other option, has one argument.
                let is_auth = |at: &usize| args[*at].eq_ignore_ascii_case(b"auth");
                let at = (1..args.len().saturating_sub(2)).step_by(2).find(is_auth)?;
                let rest = [&args[..at], &args[at + 3..]].concat();
                (&args[at + 1][..], &args[at + 2], Some(rest))
            }
            _ => return None,
        };
        // As in Redis, a password alone is an error while `default` has none. Beside other users,
        // none of whom has rules, that one has always taken any.
        let needs_none = |users: &Users| {
            let all = &users.by_name;
            all.get(DEFAULT).is_some_and(|user| user.hash.is_none())
                && (all.len() == 1 || all.values().any(|user| user.rules().is_some()))
        };
        let is_moot = |users: &Arc<Users>| {
            users.by_name.is_empty() || request.len() == 2 && needs_none(users)
        };
        match self.guard().look(is_moot) {
            Some(true) => return None,
            Some(_) if self.transaction.is_none() => {}
            Some(_) => {
                return Some(self.refuse(Reply::error("Command not allowed inside a transaction")));
            }
            None => {
                let reason = Denied::NotYet.to_string();
                return Some(self.refuse(self.port.store.unavailable(&reason)));
            }
        }
        let name = String::from_utf8_lossy(name).into_owned();
        let (guard, from, password) = (self.guard().clone(), self.from, password.clone());
        let (port, client) = (self.port.clone(), self.client.clone());
        let check = async move {
            let checked = tokio::select! {
                biased;
                checked = guard.log_in(Some(from), &name, &password) => checked,
                never = Box::pin(close_if_abandoned(&port, &client)) => match never {},
            };
            client.interrupt.set_logging_in(false);
            let (change, reply) = match checked {
                Ok(ticket) => (
                    Some(Change::Login(Login { name, ticket }, hello)),
                    Reply::ok(),
                ),
                Err(Denied::WrongPassword) => {
                    // A name that is no user's may be a password in the wrong field.
                    let is_known = guard.look(|users| users.by_name.contains_key(&name));
                    let (name, line) = (
                        if is_known == Some(true) {
                            &name
                        } else {
                            "(unknown)"
                        },
                        client.line(None),
                    );
                    port.shared
                        .acl
                        .log()
                        .add(&Denial::Login, "toplevel", name, line);
                    (None, Reply::Error(WRONGPASS.into()))
                }
                Err(denied) => (None, Reply::error(denied)),
            };
            Completion {
                change: change.map(Box::new),
                counted: true,
                ..Completion::reply(reply)
            }
        };
        Some(Dispatched::Later(Phase::Alone, Box::pin(check)))
    }

    /// From now on the connection is this user's, or nobody's.
    pub(super) fn set_login(&mut self, login: Option<Login>) {
        self.login = login;
        let mut shown = lock(&self.client.shown);
        shown.user = self.login.as_ref().map(|login| login.name.clone());
        shown.ticket = self.login.as_ref().and_then(|login| login.ticket);
    }

    /// Resolves when its user is removed, or has got another password.
    pub(in crate::redis) fn logged_out(&self) -> Arc<Notify> {
        self.client.logged_out.clone()
    }

    /// The name of this connection's user.
    pub(super) fn user(&self) -> &str {
        self.login.as_ref().map_or(DEFAULT, |login| &login.name)
    }

    /// AUTH where the default user has no password.
    pub(super) fn auth(&self, args: &[Bytes]) -> Reply {
        match args {
            [_, _, _, ..] => Reply::error("syntax error"),
            [user, _] if user == DEFAULT && !self.guard().has_users() => Reply::ok(),
            [_, _] => Reply::Error(WRONGPASS.into()),
            _ => Reply::error(
                "AUTH <password> called without any password configured for the default user. Are \
                 you sure your configuration is correct?",
            ),
        }
    }
}

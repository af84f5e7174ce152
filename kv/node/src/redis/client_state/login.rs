//! Authenticates a connection, and authorizes its requests. Before a request is dispatched,
//! [`ClientState::admit`] looks up the user's present rights, and refuses it with `NOAUTH` or
//! `NOPERM` if they do not suffice. `AUTH` and the login of `HELLO` are handled here too.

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

/// Time after which a connection that logs in checks whether its client is still there.
const LONG_LOGIN: Duration = Duration::from_secs(1);
/// A port is crowded when it has more than the limit of connections divided by this.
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

/// Whether a command runs, loads, shows or kills Lua code, which a user without any right may not
/// do.
fn uses_code(command: &Command) -> bool {
    matches!(
        command.action,
        Action::Script(..) | Action::Remote(Remote::Library(_)) | Action::Local(Local::Kill(_))
    )
}

/// Whether a server may answer a command before it knows who the users are.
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

/// Ends a connection whose client has hung up during a long login, once the port gets crowded:
/// clients that give up and connect again must not use up the connections. Until then the
/// connection stays, because the client may only have half-closed it.
async fn close_if_abandoned(port: &Port, client: &Client) -> Infallible {
    sleep(LONG_LOGIN).await;
    client.interrupt.set_logging_in(true);
    client.interrupt.gone().await;
    while port.clients.count() <= port.limits.max_connections / CROWDED {
        sleep(LONG_LOGIN).await;
    }
    // Closes the connection as `CLIENT KILL` does, which drops this future.
    client.killed().notify_one();
    std::future::pending().await
}

impl ClientState {
    pub(super) fn guard(&self) -> &Guard {
        self.port.context.guard()
    }

    /// A future that resolves when the server knows who the users are, or after a command's
    /// timeout. `None` if it knows them already.
    pub(in crate::redis) fn wait_for_users(&self) -> Option<BoxFuture<()>> {
        // The guard has the id of the last change of the users once it has heard of them.
        if self.guard().change().is_some() {
            return None;
        }
        let (guard, limit) = (self.guard().clone(), self.port.context.timeout());
        Some(Box::pin(async move { guard.heard(limit).await }))
    }

    /// Whether the connection has been waiting long for its password to be checked.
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

    /// Looks up the rights for a request. `None` means that the request may be dispatched.
    /// Otherwise the result takes its place: a refusal, or the login that it asks for.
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
            Err(denied @ Denied::NotYet) => self.port.context.unavailable(&denied.to_string()),
            Err(_) if is_hello => Reply::Error(HELLO_NOAUTH.into()),
            Err(_) if command.has("no_auth") => return None,
            Err(Denied::NoLogin) => Reply::Error("NOAUTH Authentication required.".into()),
            // Clients log in again when they connect again.
            Err(denied) => {
                let reply = Reply::Error(format!("NOAUTH {denied}"));
                return Some(Dispatched::Quit(Completion::reply(reply)));
            }
        };
        // A refused `WATCH` must fail the next transaction, and a refused `EXEC` ends its own.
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
            && let Some((code, why)) = text.split_once(' ')
            && (matches!(code, "NOPERM" | "NOAUTH" | "DENIED") || why.ends_with(acl::SORT_DENIED))
        {
            let user = self.login.as_ref().map(|login| &*login.name);
            self.guard()
                .log_denial(&audit::who_at(user, self.from), why);
        }
    }

    /// Dispatches `AUTH`, or `HELLO` with the option `AUTH`. `None` for any other request, and if
    /// there is no password to check.
    fn log_in(&mut self, command: &Command, request: &[Bytes]) -> Option<Dispatched> {
        let (name, password, hello) = match (command.action, &request[1..]) {
            (Action::Local(Local::Auth), [password]) => (DEFAULT.as_bytes(), password, None),
            (Action::Local(Local::Auth), [name, password]) => (&name[..], password, None),
            (Action::Local(Local::Hello), args) => {
                // The options follow the version. `SETNAME`, the only other one, has one argument.
                let (mut rest, mut options) = (args.get(..1)?.to_vec(), &args[1..]);
                let mut last = None;
                while !options.is_empty() {
                    match options {
                        [word, name, password, more @ ..] if word.eq_ignore_ascii_case(b"auth") => {
                            (last, options) = (Some((&name[..], password)), more);
                        }
                        _ => rest.extend_from_slice(options.split_off(..options.len().min(2))?),
                    }
                }
                (last?.0, last?.1, Some(rest))
            }
            _ => return None,
        };
        // As in Redis, a password alone is an error while `default` has none. But if there are
        // other users and nobody has ACL rules, `default` has always accepted any password.
        let needs_none = |users: &Users| {
            let by_name = &users.by_name;
            by_name.get(DEFAULT).is_some_and(|user| user.hash.is_none())
                && (by_name.len() == 1 || by_name.values().any(|user| user.rules().is_some()))
        };
        let is_moot = |users: &Arc<Users>| {
            users.by_name.is_empty() || request.len() == 2 && needs_none(users)
        };
        // `look` gives `None` while the server does not know the users yet.
        match self.guard().look(is_moot) {
            Some(true) => return None,
            Some(_) if self.transaction.is_none() => {}
            Some(_) => {
                return Some(self.refuse(Reply::error("Command not allowed inside a transaction")));
            }
            None => {
                let reason = Denied::NotYet.to_string();
                return Some(self.refuse(self.port.context.unavailable(&reason)));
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

    /// Makes this the connection's user. `None` logs it out.
    pub(super) fn set_login(&mut self, login: Option<Login>) {
        self.login = login;
        let mut info = lock(&self.client.info);
        info.user = self.login.as_ref().map(|login| login.name.clone());
        info.ticket = self.login.as_ref().and_then(|login| login.ticket);
    }

    /// A signal that is notified when the connection's user is removed, or gets another password.
    pub(in crate::redis) fn logged_out(&self) -> Arc<Notify> {
        self.client.logged_out.clone()
    }

    /// The name of this connection's user.
    pub(super) fn user(&self) -> &str {
        self.login.as_ref().map_or(DEFAULT, |login| &login.name)
    }

    /// Answers an `AUTH` that [`ClientState::log_in`] has passed on, because there is no password
    /// to check or the arguments are wrong.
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

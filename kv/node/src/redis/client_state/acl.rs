//! Answers the subcommands of `ACL` for one connection, and records in `ACL LOG` what that
//! connection is denied. The rules and the stored users are in [`crate::redis::acl`].

use super::change::Change;
use super::login::check_command;
use super::user::Login;
use super::{ClientState, Completion, Dispatched, Phase};
use crate::access;
use crate::redis::acl::{self, Denial};
use crate::redis::errors::too_many_arguments;
use bytes::Bytes;
use ctrler::access::{Rights, audit, ticket};
use kv_redis::Reply;
use kv_redis::table::{self, Acl, Action};

impl ClientState {
    /// Returns a function that records a denial of this connection's user. `context` is the field
    /// of that name in `ACL LOG`.
    pub(super) fn denials(&self, context: &'static str) -> impl Fn(&Denial) + Send + Sync + use<> {
        let (port, client) = (self.port.clone(), self.client.clone());
        move |denial| {
            // `line` describes the connection as `CLIENT LIST` does.
            let (line, user) = (client.line(None), client.user());
            port.shared.acl.log().add(denial, context, &user, line);
        }
    }

    /// Records a denial, and returns its reply.
    pub(super) fn deny(&self, denial: &Denial) -> Reply {
        self.denials(if self.transaction.is_some() {
            "multi"
        } else {
            "toplevel"
        })(denial);
        denial.reply(&self.rights)
    }

    /// Answers a subcommand that changes no user. `SETUSER` and `DELUSER` get here only within a
    /// transaction. `word` is the subcommand as the client has spelled it.
    pub(super) fn answer_acl(&self, subcommand: Acl, word: &[u8], args: &[Bytes]) -> Reply {
        let users = || acl::with_default(&self.guard().users().unwrap_or_default());
        match subcommand {
            Acl::WhoAmI => Reply::bulk(self.user()),
            Acl::Users => Reply::Array(users().by_name.into_keys().map(Reply::bulk).collect()),
            Acl::List => acl::list(&users()),
            Acl::GetUser => users()
                .by_name
                .get(&*String::from_utf8_lossy(&args[0]))
                .map_or(Reply::Null, acl::describe),
            Acl::Cat | Acl::GenPass | Acl::Log if args.len() > 1 => too_many_arguments("ACL", word),
            Acl::Cat => acl::categories(args.first()),
            Acl::GenPass => acl::genpass(args.first()),
            Acl::Log => self.port.shared.acl.log().answer(args.first()),
            Acl::DryRun => {
                let name = String::from_utf8_lossy(&args[0]);
                self.try_as(&Rights::of_user(users().into(), &name), &name, &args[1..])
            }
            Acl::SetUser | Acl::DelUser => Reply::error("Command not allowed inside a transaction"),
        }
    }

    /// Answers `ACL DRYRUN`: whether the user with this name and these rights may send the request.
    fn try_as(&self, rights: &Rights, name: &str, request: &[Bytes]) -> Reply {
        let command = match table::resolve(request) {
            _ if rights.user().is_none() => {
                return Reply::error(format_args!("User '{}' not found", name.escape_debug()));
            }
            _ if table::named(request).is_none_or(|row| !self.port.has(row)) => {
                return Reply::error(format_args!(
                    "Command '{}' not found",
                    request[0].escape_ascii()
                ));
            }
            Ok(command) => command,
            Err(error) => return error,
        };
        let op = match command.action {
            Action::Parse(parser) => self.parse(parser, request).ok(),
            _ => None,
        };
        let of_op = || {
            op.map_or(Ok(()), |op| {
                access::check_redis(rights, &op).map_err(Denial::Grant)
            })
        };
        match check_command(rights, command, request).and_then(|()| of_op()) {
            Ok(()) => Reply::ok(),
            Err(denial) => Reply::bulk(denial.text(name)),
        }
    }

    /// Dispatches `ACL SETUSER` or `ACL DELUSER`.
    pub(super) fn change_users(&self, subcommand: Acl, args: &[Bytes]) -> Dispatched {
        let (port, context, args, user_name) = (
            self.port.clone(),
            self.context(),
            args.to_vec(),
            self.user().to_owned(),
        );
        let by = audit::who_at(self.login.as_ref().map(|login| &*login.name), self.from);
        let change = async move {
            let mut change = None;
            let result = match subcommand {
                Acl::DelUser => port.shared.acl.delete_users(&context, &args).await,
                _ => port
                    .shared
                    .acl
                    .set_user(&context, &args)
                    .await
                    .map(|users| {
                        // A user who changes their own password stays logged in: the ticket stands
                        // for the new password. `None`: no `HELLO` follows.
                        let user = users
                            .by_name
                            .get(&user_name)
                            .filter(|_| args[0] == user_name);
                        change = user.map(|user| {
                            Box::new(Change::Login(
                                Login {
                                    name: user_name,
                                    ticket: Some(ticket(user)),
                                },
                                None,
                            ))
                        });
                        Reply::ok()
                    }),
            };
            if result.is_ok() {
                let user = String::from_utf8_lossy(&args[0]);
                tracing::info!(target: "audit", by, "ACL {subcommand:?} {}", user.escape_debug());
            }
            Completion {
                change,
                counted: true,
                ..Completion::reply(result.unwrap_or_else(|error| error))
            }
        };
        Dispatched::Later(Phase::Alone, Box::pin(change))
    }
}

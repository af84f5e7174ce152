//! The users of the cluster in the words of Redis's ACL. Their [rules](ctrler_client::users::rules)
//! are in the controllers' table, beside the grants of `kvctl user`.

mod check;
mod edit;
mod log;
mod show;

pub(super) use check::{Denial, INVALIDATE, SORT_DENIED};
pub(crate) use check::{check, check_native, has_prefix, may_hear, may_listen, needs};
pub(super) use show::{categories, describe, genpass, list, with_default};

use super::command_context::CommandContext;
use bytes::Bytes;
use ctrler::access::Guard;
use ctrler_client::users::{DEFAULT, Users, check_name};
use ctrler_client::{Client, ClientError};
use kv_redis::Reply;
use log::Log;
use std::sync::{Mutex, MutexGuard};
use world::clock::now;
use world::sync::lock;

const LAST_USER: &str =
    "without users everybody may do everything: to mean that, use `kvctl user remove --open`";

/// What both ports of a server share.
pub(super) struct Acl {
    ctrlers: Client,
    /// Changes of one table would make each other begin anew.
    turn: tokio::sync::Mutex<()>,
    log: Mutex<Log>,
}

impl Acl {
    pub(super) fn new(ctrlers: Client) -> Acl {
        Acl {
            ctrlers,
            turn: Default::default(),
            log: Mutex::default(),
        }
    }

    pub(super) fn log(&self) -> MutexGuard<'_, Log> {
        lock(&self.log)
    }

    /// Its lines of INFO.
    pub(super) fn lines(&self, guard: &Guard) -> Vec<String> {
        let (mut lines, (hashed, waiting)) = (self.log().lines(), guard.hashed_and_waiting());
        lines.push(format!("acl_passwords_hashed:{hashed}"));
        lines.push(format!("acl_passwords_waiting:{waiting}"));
        lines
    }

    /// Changes the users of these names, and returns them when this server has them too.
    async fn change(
        &self,
        context: &CommandContext,
        names: &[String],
        change: impl FnMut(&mut Users) -> Result<(), String>,
    ) -> Result<Users, Reply> {
        let users = self
            .ctrlers
            .change_some_users(names, change, context.timeout())
            .await
            .map_err(|error| refusal(context, error))?;
        let (mut latest, until) = (users.clone(), now() + context.timeout());
        // Another server may have changed the same users again.
        while !context.guard().agrees_with(&latest, names).await {
            let left = until.saturating_duration_since(now());
            latest = match self.ctrlers.some_users(names, left).await {
                Ok(latest) if now() < until => latest,
                _ => {
                    let why = "this server has not heard of the change yet".to_owned();
                    return Err(refusal(context, ClientError::Unknown(why)));
                }
            };
        }
        Ok(users)
    }

    /// `ACL SETUSER`.
    pub(super) async fn set_user(
        &self,
        context: &CommandContext,
        args: &[Bytes],
    ) -> Result<Users, Reply> {
        let name = String::from_utf8_lossy(&args[0]).into_owned();
        if args[0].iter().any(edit::is_blank) {
            return Err(Reply::error(
                "Usernames can't contain spaces or null characters",
            ));
        }
        check_name(&name).map_err(Reply::error)?;
        let (rules, _turn) = (
            edit::parse(&args[1..]).map_err(Reply::error)?,
            self.turn.lock().await,
        );
        let names = [name.clone()];
        loop {
            let known = self
                .ctrlers
                .some_users(&names, context.timeout())
                .await
                .map_err(|error| refusal(context, error))?;
            let (before, rules_copy) = (known.by_name.get(&name).cloned(), rules.clone());
            let (user, guard): (_, &Guard) = (
                with_default(&known).by_name.get(&name).cloned(),
                context.guard(),
            );
            let is_default = name == DEFAULT;
            let after = guard
                .hashing(move || edit::apply(user, is_default, &rules_copy))
                .await
                .map_err(Reply::error)?;
            let mut is_outdated = false;
            let change = |users: &mut Users| {
                is_outdated = users.by_name.get(&name) != before.as_ref();
                if !is_outdated {
                    *users = with_default(users);
                    users.by_name.insert(name.clone(), after.clone());
                }
                Ok(())
            };
            let users = self.change(context, &names, change).await?;
            if !is_outdated {
                return Ok(users);
            }
        }
    }

    /// `ACL DELUSER`.
    pub(super) async fn delete_users(
        &self,
        context: &CommandContext,
        names: &[Bytes],
    ) -> Result<Reply, Reply> {
        if names.iter().any(|name| name == DEFAULT) {
            return Err(Reply::error("The 'default' user cannot be removed"));
        }
        let text = |name: &Bytes| String::from_utf8_lossy(name).into_owned();
        let mut names = Vec::from_iter(names.iter().map(text));
        names.retain(|name| check_name(name).is_ok());
        let (mut count, _turn) = (0, self.turn.lock().await);
        let change = |users: &mut Users| {
            let removed = names.iter().filter_map(|name| users.by_name.remove(name));
            count = removed.count();
            match count > 0 && users.by_name.is_empty() {
                true => Err(LAST_USER.into()),
                false => Ok(()),
            }
        };
        self.change(context, &names, change).await?;
        Ok(Reply::count(count))
    }
}

fn refusal(context: &CommandContext, error: ClientError) -> Reply {
    match error {
        ClientError::Invalid(why) => Reply::error(why),
        ClientError::Unknown(why) => Reply::Error(format!(
            "UNKNOWN the command may or may not have taken effect: {why}"
        )),
        other => context.unavailable(&other.to_string()),
    }
}

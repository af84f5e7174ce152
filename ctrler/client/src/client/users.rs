//! The methods of the client that read and change users.

use super::Client;
use crate::error::ClientError;
use crate::leases::Leases;
use crate::users::Users;
use crate::users::patch::{News, Patch};
use crate::users::wire::{Request, Response};
use std::time::Duration;
use world::clock::{Instant, now};

fn left(until: Instant) -> Duration {
    until.saturating_duration_since(now())
}

fn news(response: Response) -> Option<News> {
    match response {
        Response::Users(users) => Some(News::Table(users)),
        Response::Patch(patch) => Some(News::Patch(patch)),
        _ => None,
    }
}

impl Client {
    /// All users, with the hashes of their passwords. Linearizable. Needs the right `admin`.
    pub async fn users(&self, deadline: Duration) -> Result<Users, ClientError> {
        self.table(&Request::Watch(None), deadline).await
    }

    /// For Holdfast's own servers: the users, or those that differ, as soon as they are not those
    /// of the change `known`. `None`: they still are.
    #[doc(hidden)]
    pub async fn follow_users(
        &self,
        known: Option<u128>,
        deadline: Duration,
    ) -> Result<Option<News>, ClientError> {
        let request = known.map_or(Request::Watch(None), Request::Follow);
        Ok(news(self.conn.users(&request, deadline).await?))
    }

    /// Polls like `follow_users`, but also returns as soon as the setting for leases differs from
    /// `leases`. The answer has the present setting too. From level 6 on.
    #[doc(hidden)]
    pub async fn follow_users_and_leases(
        &self,
        known: u128,
        leases: Leases,
        deadline: Duration,
    ) -> Result<(Option<News>, Leases), ClientError> {
        let request = Request::FollowWithLeases(known, leases);
        Ok(match self.conn.users(&request, deadline).await? {
            Response::Leases(changed) => (None, changed),
            other => (news(other), leases),
        })
    }

    /// A table with the users of these names, and at least one other if the cluster has any.
    #[doc(hidden)]
    pub async fn some_users(
        &self,
        names: &[String],
        deadline: Duration,
    ) -> Result<Users, ClientError> {
        self.table(&Request::Excerpt(names.to_vec()), deadline)
            .await
    }

    async fn table(&self, request: &Request, deadline: Duration) -> Result<Users, ClientError> {
        match self.conn.users(request, deadline).await? {
            Response::Users(users) => Ok(users),
            _ => Err(ClientError::Unavailable(
                "the controllers have not told the users".into(),
            )),
        }
    }

    /// Changes the users as `change` does, at most once, and returns them. If somebody else changes
    /// them meanwhile, `change` is called again with theirs. Its error becomes
    /// [`ClientError::Invalid`]. Needs the right `admin`.
    pub async fn change_users(
        &self,
        mut change: impl FnMut(&mut Users) -> Result<(), String>,
        deadline: Duration,
    ) -> Result<Users, ClientError> {
        let checked = |users: &mut Users| {
            change(users)?;
            users.check()
        };
        self.edit_users(None, checked, now() + deadline).await
    }

    /// The same with the table of [`Client::some_users`], of which `change` may add, change and
    /// remove only the named.
    #[doc(hidden)]
    pub async fn change_some_users(
        &self,
        names: &[String],
        change: impl FnMut(&mut Users) -> Result<(), String>,
        deadline: Duration,
    ) -> Result<Users, ClientError> {
        self.edit_users(Some(names), change, now() + deadline).await
    }

    async fn edit_users(
        &self,
        names: Option<&[String]>,
        mut change: impl FnMut(&mut Users) -> Result<(), String>,
        until: Instant,
    ) -> Result<Users, ClientError> {
        loop {
            let before = match names {
                Some(names) => self.some_users(names, left(until)).await?,
                None => self.users(left(until)).await?,
            };
            let mut users = before.clone();
            change(&mut users).map_err(ClientError::Invalid)?;
            if users.by_name == before.by_name {
                return Ok(before);
            }
            users.change = world::random::random_u128();
            let request = Request::Change(Patch::between(&before, &users));
            if self.conn.users(&request, left(until)).await? == Response::Replaced {
                return Ok(users);
            }
        }
    }
}

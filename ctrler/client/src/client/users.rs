//! The methods of the client that read and change users.

use super::Client;
use crate::error::ClientError;
use crate::users::Users;
use crate::users::patch::{News, Patch};
use crate::users::wire::{Request, Response, UNKNOWN_REQUEST};
use std::time::Duration;
use world::clock::{Instant, now};

/// The refusal of a change by controllers of a release without users.
const OLDER: &str = "a controller runs an older build, which knows no users: upgrade all servers, \
                     then run `kvctl upgrade finish`";

fn left(until: Instant) -> Duration {
    until.saturating_duration_since(now())
}

/// Whether this is the answer of a controller that knows only whole tables.
fn is_unknown<T>(answer: &Result<T, ClientError>) -> bool {
    matches!(answer, Err(ClientError::Invalid(why)) if why == UNKNOWN_REQUEST)
}

impl Client {
    /// All users, with the hashes of their passwords. Linearizable. Needs the right `admin`.
    pub async fn users(&self, deadline: Duration) -> Result<Users, ClientError> {
        let users = self.watch_users(None, deadline).await?;
        Ok(users.unwrap_or_default())
    }

    /// For Holdfast's own servers: the users, as soon as they are not those of the change `known`.
    /// `None`: they still are, or the controllers are of a release without users.
    #[doc(hidden)]
    pub async fn watch_users(
        &self,
        known: Option<u128>,
        deadline: Duration,
    ) -> Result<Option<Users>, ClientError> {
        match self.conn.users(&Request::Watch(known), deadline).await? {
            Some(Response::Users(users)) => Ok(Some(users)),
            _ => Ok(None),
        }
    }

    /// Like [`Client::watch_users`], but only the users that differ, if the controllers know which.
    #[doc(hidden)]
    pub async fn follow_users(
        &self,
        known: Option<u128>,
        deadline: Duration,
    ) -> Result<Option<News>, ClientError> {
        let request = known.map_or(Request::Watch(None), Request::Follow);
        let older = Request::Watch(known);
        Ok(match self.ask_users(&request, &older, deadline).await? {
            Some(Response::Users(users)) => Some(News::Table(users)),
            Some(Response::Patch(patch)) => Some(News::Patch(patch)),
            _ => None,
        })
    }

    /// A table with the users of these names, and at least one other if the cluster has any.
    #[doc(hidden)]
    pub async fn some_users(
        &self,
        names: &[String],
        deadline: Duration,
    ) -> Result<Users, ClientError> {
        let (request, older) = (Request::Excerpt(names.to_vec()), Request::Watch(None));
        match self.ask_users(&request, &older, deadline).await? {
            Some(Response::Users(users)) => Ok(users),
            _ => Ok(Users::default()),
        }
    }

    /// Sends a request that reads, or the `older` one to controllers that do not know it.
    async fn ask_users(
        &self,
        request: &Request,
        older: &Request,
        deadline: Duration,
    ) -> Result<Option<Response>, ClientError> {
        let until = now() + deadline;
        match self.conn.users(request, deadline).await {
            answer if is_unknown(&answer) => self.conn.users(older, left(until)).await,
            answer => answer,
        }
    }

    /// Changes the users as `change` does, at most once, and returns them. If somebody else changes
    /// them meanwhile, `change` is called again with theirs. Its error becomes
    /// [`ClientError::Invalid`]. Needs the right `admin`, and feature level 3.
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
            match self.patch(Patch::between(&before, &users), until).await? {
                Some(Response::Replaced) => return Ok(users),
                Some(_) => {}
                None => return Err(ClientError::Invalid(OLDER.into())),
            }
        }
    }

    async fn patch(&self, patch: Patch, until: Instant) -> Result<Option<Response>, ClientError> {
        let request = Request::Change(patch.clone());
        let answer = self.conn.users(&request, left(until)).await;
        if !is_unknown(&answer) {
            return answer;
        }
        let (after, mut users) = (patch.after, self.users(left(until)).await?);
        if users.change != after {
            return Ok(Some(Response::Outdated));
        }
        patch.apply(&mut users);
        let request = Request::Replace { after, users };
        self.conn.users(&request, left(until)).await
    }
}

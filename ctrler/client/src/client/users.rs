//! The methods of the client that read and change users.

use super::Client;
use crate::error::ClientError;
use crate::users::Users;
use crate::users::wire::{Request, Response};
use std::time::Duration;
use world::clock::now;

/// The refusal of a change by controllers of a release without users.
const OLDER: &str = "a controller runs an older build, which knows no users: upgrade all servers, \
                     then run `kvctl upgrade finish`";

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

    /// Changes the users as `change` does, at most once, and returns them. If somebody else changes
    /// them meanwhile, `change` is called again with theirs. Its error becomes
    /// [`ClientError::Invalid`]. Needs the right `admin`, and feature level 3.
    pub async fn change_users(
        &self,
        mut change: impl FnMut(&mut Users) -> Result<(), String>,
        deadline: Duration,
    ) -> Result<Users, ClientError> {
        let until = now() + deadline;
        let left = || until.saturating_duration_since(now());
        loop {
            let before = self.users(left()).await?;
            let mut users = before.clone();
            change(&mut users).map_err(ClientError::Invalid)?;
            if users.by_name == before.by_name {
                return Ok(before);
            }
            users.change = world::random::random_u128();
            users.check().map_err(ClientError::Invalid)?;
            let request = Request::Replace {
                after: before.change,
                users: users.clone(),
            };
            match self.conn.users(&request, left()).await? {
                Some(Response::Replaced) => return Ok(users),
                Some(_) => {}
                None => return Err(ClientError::Invalid(OLDER.into())),
            }
        }
    }
}

//! Who may do what: the rules by which every port of every server judges its callers.
//!
//! A server's [`Guard`] has a copy of the controllers' [`Users`]. It checks a password once, at the
//! login, and the rights at every request. So a change holds for open connections too.

pub mod audit;
mod denials;
mod file;
mod logins;
mod native;
pub mod password;
mod rights;
pub mod sessions;

pub use native::Refusal;
pub use rights::{Caller, Denied, Rights, ticket};

use ctrler_client::users::Users;
use file::UsersFile;
use logins::Logins;
use std::convert::Infallible;
use std::future::Future;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tracing::info;
use world::Boxed;
use world::clock::{now, sleep};
use world::disk::Disk;
use world::sync::lock;

/// Shortest time between two questions to the controllers that bring no news.
const PAUSE: Duration = Duration::from_millis(200);

/// Time between two attempts to save the users on a full disk.
const FULL_DISK: Duration = Duration::from_secs(1);

/// Time between two looks of [`Guard::heard`].
const LOOK: Duration = Duration::from_millis(20);

/// Judges the callers of one server. Cheap to clone.
#[derive(Clone)]
pub struct Guard(Arc<Inner>);

struct Inner {
    /// `None`: this server has never heard who the users are.
    users: Mutex<Option<Arc<Users>>>,
    logins: Logins,
    denials: denials::Denials,
    file: UsersFile,
}

impl Guard {
    /// Begins with the users that the server knew when it last ran. Must be called before the
    /// server takes connections. `has_cluster`: its directory belongs to a cluster already.
    pub fn open(disk: Disk, has_cluster: bool) -> Boxed<'static, Result<Guard, String>> {
        Box::pin(async move {
            let file = UsersFile::new(disk.clone());
            let users = file.load(has_cluster).await?;
            Ok(Guard(Arc::new(Inner {
                users: Mutex::new(users.map(Arc::new)),
                logins: Logins::new(disk),
                denials: Default::default(),
                file,
            })))
        })
    }

    /// Logs that a request is refused for lack of a right, or of a login. `by` names its sender.
    pub fn log_denial(&self, by: &str, why: &str) {
        self.0.denials.log(by, why);
    }

    /// The users, if this server has heard of them.
    pub fn users(&self) -> Option<Arc<Users>> {
        lock(&self.0.users).clone()
    }

    /// Waits until this server has heard who the users are, but at most `limit`.
    pub async fn heard(&self, limit: Duration) {
        let until = now() + limit;
        while self.users().is_none() && now() < until {
            sleep(LOOK).await;
        }
    }

    /// Whether the cluster has users, as far as this server knows.
    pub fn has_users(&self) -> bool {
        self.users().is_some_and(|users| !users.by_name.is_empty())
    }

    /// Keeps the users up to date. `watch` is [`Client::watch_users`], or the same inside a
    /// controller. Returns only if the disk fails, with the reason.
    ///
    /// [`Client::watch_users`]: ctrler_client::Client::watch_users
    pub async fn follow<F, E>(self, watch: impl Fn(Option<u128>) -> F) -> String
    where
        F: Future<Output = Result<Option<Users>, E>>,
    {
        // Side by side: a slow disk must not keep a revoked user in.
        let changed = Notify::new();
        tokio::select! {
            biased;
            never = self.listen(watch, &changed) => match never {},
            reason = self.save_changes(&changed) => reason,
        }
    }

    async fn listen<F, E>(&self, watch: impl Fn(Option<u128>) -> F, changed: &Notify) -> Infallible
    where
        F: Future<Output = Result<Option<Users>, E>>,
    {
        loop {
            let (known, began) = (self.users(), now());
            let users = match watch(known.as_ref().map(|users| users.change)).await {
                Ok(Some(users)) => Some(users),
                // Controllers of a release without users.
                Ok(None) if known.is_none() => Some(Users::default()),
                Ok(None) | Err(_) => None,
            };
            let Some(users) = users else {
                sleep(PAUSE.saturating_sub(began.elapsed())).await;
                continue;
            };
            if users.change != 0 {
                info!(users = users.by_name.len(), "the users have changed");
            }
            *lock(&self.0.users) = Some(Arc::new(users));
            changed.notify_one();
        }
    }

    fn save_changes<'a>(&'a self, changed: &'a Notify) -> Boxed<'a, String> {
        Box::pin(async move {
            loop {
                changed.notified().await;
                loop {
                    match self.0.file.save(self.users()).await {
                        Ok(true) => break,
                        Ok(false) => sleep(FULL_DISK).await,
                        Err(reason) => return reason,
                    }
                }
            }
        })
    }

    /// Runs work that hashes passwords, one at a time.
    pub async fn hashing<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.0.logins.hashing(work).await
    }

    /// Waits until this server has other users than those of a change, but at most `limit`.
    pub async fn passed(&self, change: u128, limit: Duration) {
        let until = now() + limit;
        while self.users().is_some_and(|users| users.change == change) && now() < until {
            sleep(LOOK / 10).await;
        }
    }

    /// What a caller may do now.
    pub fn rights(&self, caller: Caller<'_>) -> Result<Rights, Denied> {
        match caller {
            Caller::Server => Ok(Rights::all()),
            _ => Rights::of(self.users().ok_or(Denied::NotYet)?, caller),
        }
    }

    /// Checks a password. Returns the ticket for [`Caller::User`]; `None` while there is no user to
    /// check it against. Slow after failures from the same address.
    pub async fn log_in(
        &self,
        from: Option<IpAddr>,
        name: &str,
        password: &[u8],
    ) -> Result<Option<u128>, Denied> {
        let Some(users) = self.users().filter(|users| !users.by_name.is_empty()) else {
            return Ok(None);
        };
        let checked = self.0.logins.check(from, &users, name, password);
        checked.await.map(Some)
    }
}

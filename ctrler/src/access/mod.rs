//! Who may do what: the rules by which every port of every server judges its callers.
//!
//! A server's [`Guard`] has a copy of the controllers' [`Users`]. It checks a password once, at the
//! login, and the rights at every request. So a change holds for open connections too.

pub mod audit;
mod denials;
mod file;
#[cfg(feature = "command")]
pub mod flags;
mod known;
mod logins;
mod native;
pub mod password;
mod rights;
pub mod secret;
pub mod sessions;

pub use native::Refusal;
pub use rights::{Caller, Denied, LACKS_RIGHT, Rights, ticket};

use ctrler_client::users::Users;
use ctrler_client::users::patch::News;
use file::UsersFile;
use known::Known;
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
use world::net::trust;
use world::sync::lock;

/// Shortest time between two questions to the controllers that bring no news.
const PAUSE: Duration = Duration::from_millis(200);

/// Time between two attempts to save the users on a full disk.
const FULL_DISK: Duration = Duration::from_secs(1);

/// Time between two looks of [`Guard::heard`].
const LOOK: Duration = Duration::from_millis(20);

/// Most passwords that are hashed at once. Half of the cores are left to everything else.
const HASHING_THREADS: usize = 4;

/// Judges the callers of one server. Cheap to clone.
#[derive(Clone)]
pub struct Guard(Arc<Inner>);

struct Inner {
    /// `None`: this server has never heard who the users are.
    known: Mutex<Option<Known>>,
    logins: Logins,
    denials: denials::Denials,
    file: UsersFile,
    changed: Notify,
}

/// Lets the ports and links of this process know whether there are users.
fn tell_ports(users: &Users) {
    if let Some(trust) = trust::installed() {
        trust.set_has_users(!users.by_name.is_empty());
    }
}

impl Guard {
    /// Begins with the users that the server knew when it last ran. Must be called before the
    /// server takes connections. `has_cluster`: its directory belongs to a cluster already.
    pub fn open(disk: Disk, has_cluster: bool) -> Boxed<'static, Result<Guard, String>> {
        Box::pin(async move {
            let file = UsersFile::new(disk.clone());
            let users = file.load(has_cluster).await?;
            let threads = (world::machine::cores() / 2).clamp(1, HASHING_THREADS);
            users.iter().for_each(tell_ports);
            Ok(Guard(Arc::new(Inner {
                known: Mutex::new(users.map(Known::loaded)),
                logins: Logins::new(disk, threads),
                denials: Default::default(),
                file,
                changed: Notify::new(),
            })))
        })
    }

    /// Logs that a request is refused for lack of a right, or of a login. `by` names its sender.
    pub fn log_denial(&self, by: &str, why: &str) {
        self.0.denials.log(by, why);
    }

    /// The users, if this server has heard of them. A change while they are held copies them all.
    pub fn users(&self) -> Option<Arc<Users>> {
        self.look(Arc::clone)
    }

    /// Reads in the users, if this server has heard of them. Changes and requests wait meanwhile.
    pub fn look<T>(&self, read: impl FnOnce(&Arc<Users>) -> T) -> Option<T> {
        lock(&self.0.known).as_ref().map(|own| read(own.users()))
    }

    /// The change that has made the users that this server has heard of.
    pub fn change(&self) -> Option<u128> {
        self.look(|users| users.change)
    }

    /// Waits until this server has heard who the users are, but at most `limit`.
    pub async fn heard(&self, limit: Duration) {
        let until = now() + limit;
        while self.change().is_none() && now() < until {
            sleep(LOOK).await;
        }
    }

    /// Whether the cluster has users, as far as this server knows.
    pub fn has_users(&self) -> bool {
        self.look(|users| users.by_name.is_empty()) == Some(false)
    }

    /// Keeps the users up to date. `watch` is [`Client::follow_users`], or the same inside a
    /// controller. Returns only if the disk fails, with the reason.
    ///
    /// [`Client::follow_users`]: ctrler_client::Client::follow_users
    pub async fn follow<F, N, E>(self, watch: impl Fn(Option<u128>) -> F) -> String
    where
        F: Future<Output = Result<Option<N>, E>>,
        N: Into<News>,
    {
        // Side by side: a slow disk must not keep a revoked user in.
        let changed = Notify::new();
        tokio::select! {
            biased;
            never = self.listen(watch, &changed) => match never {},
            reason = self.save_changes(&changed) => reason,
        }
    }

    async fn listen<F, N, E>(
        &self,
        watch: impl Fn(Option<u128>) -> F,
        changed: &Notify,
    ) -> Infallible
    where
        F: Future<Output = Result<Option<N>, E>>,
        N: Into<News>,
    {
        loop {
            let (known, began) = (self.change(), now());
            let news = match watch(known).await {
                Ok(Some(news)) => Some(news.into()),
                // Controllers of a release without users.
                Ok(None) if known.is_none() => Some(Users::default().into()),
                Ok(None) | Err(_) => None,
            };
            match news.is_some_and(|news| self.take_in(news)) {
                true => changed.notify_one(),
                false => sleep(PAUSE.saturating_sub(began.elapsed())).await,
            }
        }
    }

    /// False: it is a patch of another table.
    fn take_in(&self, news: News) -> bool {
        let mut slot = lock(&self.0.known);
        let known = match (news, &mut *slot) {
            (News::Table(users), slot) => slot.insert(Known::new(users)),
            (News::Patch(patch), Some(known)) if known.users().change == patch.after => {
                known.patch(patch);
                known
            }
            (News::Patch(_), _) => return false,
        };
        self.0.logins.checks.sweep(known.users());
        tell_ports(known.users());
        let (change, users) = (known.users().change, known.users().by_name.len());
        drop(slot);
        self.0.changed.notify_waiters();
        if change != 0 {
            info!(users, "the users have changed");
        }
        true
    }

    fn save_changes<'a>(&'a self, changed: &'a Notify) -> Boxed<'a, String> {
        Box::pin(async move {
            loop {
                changed.notified().await;
                if let Err(reason) = self.save().await {
                    return reason;
                }
            }
        })
    }

    async fn save(&self) -> Result<(), String> {
        let Inner { known, file, .. } = &*self.0;
        let unsaved = lock(known).as_mut().and_then(Known::take_unsaved);
        if let Some(patch) = unsaved
            && (patch.after == patch.change || file.append(&patch).await?)
        {
            return Ok(());
        }
        loop {
            let users = lock(known).as_mut().map(|known| {
                known.take_unsaved();
                known.users().clone()
            });
            if file.save(users).await? {
                return Ok(());
            }
            sleep(FULL_DISK).await;
        }
    }

    /// Runs work that hashes passwords, on one of the threads that check logins.
    pub async fn hashing<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.0.logins.checks.hashing(work).await
    }

    /// How many passwords this server has hashed for logins, and how many wait for that.
    pub fn hashed_and_waiting(&self) -> (u64, usize) {
        self.0.logins.checks.counts()
    }

    /// Waits briefly until this server has the users of these names as a table has them. Returns
    /// whether it has.
    pub async fn agrees_with(&self, table: &Users, names: &[String]) -> bool {
        let agrees = |own: &Arc<Users>| {
            (names.iter()).all(|name| own.by_name.get(name) == table.by_name.get(name))
        };
        let until = now() + PAUSE;
        while self.look(agrees) != Some(true) {
            if now() >= until {
                return false;
            }
            sleep(LOOK / 10).await;
        }
        true
    }

    /// Resolves at the first change of the users after this call.
    pub fn next_change(&self) -> impl Future<Output = ()> {
        self.0.changed.notified()
    }

    /// What a caller may do now.
    pub fn rights(&self, caller: Caller<'_>) -> Result<Rights, Denied> {
        match caller {
            Caller::Server => Ok(Rights::all()),
            _ => (lock(&self.0.known).as_mut().ok_or(Denied::NotYet)?).rights(caller),
        }
    }

    /// Like [`Guard::rights`], for a caller at an address. In protected mode, one beyond loopback
    /// must have logged in with a password.
    pub fn rights_from(&self, caller: Caller<'_>, from: IpAddr) -> Result<Rights, Denied> {
        let rights = self.rights(caller)?;
        let has_password = || {
            rights.user().is_some_and(|(_, user)| {
                user.hash.is_some() && !user.rules().is_some_and(|rules| rules.has("nopass"))
            })
        };
        match caller != Caller::Server && trust::needs_credentials(from) && !has_password() {
            true => Err(Denied::Protected),
            false => Ok(rights),
        }
    }

    /// Checks a password. Returns the ticket for [`Caller::User`]; `None` while there is no user to
    /// check it against. Slow after failures from the same address, and while many users log in
    /// for the first time. To give up and call again loses nothing.
    pub async fn log_in(
        &self,
        from: Option<IpAddr>,
        name: &str,
        password: &[u8],
    ) -> Result<Option<u128>, Denied> {
        let user = match &mut *lock(&self.0.known) {
            Some(known) if !known.users().by_name.is_empty() => known.user(name),
            _ => return Ok(None),
        };
        self.0.logins.check(from, user, password).await.map(Some)
    }
}

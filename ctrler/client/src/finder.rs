//! For Holdfast's own programs: keeps a [`Directory`] current by asking servers for theirs.
//!
//! Normally one controller is asked, now and then. When a request fails, everybody known is, so
//! one informed server is enough. All clients inside a server share its finder.

mod probe;

pub use probe::Witness;

use crate::config::{Config, Group, GroupId};
use crate::directory::{self, Directory, Location, Request, Response, distinct};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Semaphore;
use world::clock::{Instant, now, sleep};
use world::codec::{decode_versioned, encode_versioned};
use world::net::{Hello, HelloSource, Limits, Link};
use world::sync::{lock, spawn};

/// Longest wait for one server's answer, and shortest time between two searches.
const ANSWER: Duration = Duration::from_secs(1);
/// How often a client asks while nothing fails.
const REFRESH: Duration = Duration::from_secs(10);
/// Servers of groups that one search asks. The next search goes on with others.
const SAMPLE: usize = 8;
/// Most open links. At the limit, the least recently used one is closed.
const MAX_LINKS: usize = 32;
/// A link is closed when it was not used for so long.
const UNUSED: Duration = Duration::from_secs(15);

/// Knows where the controllers and the groups are. Cheap to clone.
#[derive(Clone)]
pub struct Finder(Arc<Inner>);

struct Inner {
    /// The addresses of controllers that the caller has given.
    given: Vec<String>,
    hello: HelloSource,
    changes: AtomicU64,
    /// Has no permits. It is closed when a controller has been asked for the first time.
    asked: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    directory: Directory,
    digest: u64,
    /// For a server: its group, and the members that its own log or flags name.
    own: Option<(GroupId, Vec<String>)>,
    /// The servers with which groups have joined, by the newest configuration. They stand in
    /// until the directory has a group.
    joined: BTreeMap<GroupId, Group>,
    /// The last [`SAMPLE`] servers that were named as leaders, and not known then.
    named: VecDeque<String>,
    /// The controller that is asked while nothing fails.
    partner: Option<String>,
    /// A task asks it.
    is_followed: bool,
    /// When the last search began, and how many servers of groups all searches have asked.
    searched: Option<Instant>,
    sampled: usize,
    /// Groups at which requests have failed. At most one entry for each.
    suspects: BTreeSet<GroupId>,
    /// Each with its last use.
    links: BTreeMap<String, (Instant, Link)>,
}

/// What a server has answered.
struct Heard {
    group: GroupId,
    response: Response,
}

impl Finder {
    /// A client's, which begins with these controllers.
    pub(crate) fn new(given: Vec<String>, hello: HelloSource) -> Finder {
        Finder(Arc::new(Inner {
            given,
            hello,
            changes: AtomicU64::new(0),
            asked: Semaphore::new(0),
            state: Mutex::default(),
        }))
    }

    /// That of a server of `group`, which calls [`Finder::refresh`] itself.
    pub fn of_server(given: Vec<String>, group: GroupId) -> Finder {
        let finder = Finder::new(given, Arc::new(Hello::server));
        finder.state().own = Some((group, Vec::new()));
        finder.state().is_followed = true;
        finder.0.asked.close();
        finder
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0.state)
    }

    /// The id of the cluster, once a server has told it.
    pub fn cluster(&self) -> Option<u128> {
        self.state().directory.cluster
    }

    /// Rises whenever members or addresses change.
    pub fn changes(&self) -> u64 {
        self.0.changes.load(Relaxed)
    }

    /// Where a group is, if that is known.
    pub fn location(&self, group: GroupId) -> Option<Location> {
        self.state().directory.groups.get(&group).cloned()
    }

    /// Where to look for a group: where the directory has it, then at these other addresses.
    pub fn addresses(&self, group: GroupId, others: &[String]) -> Vec<String> {
        let state = self.state();
        let known = state.directory.groups.get(&group).into_iter();
        distinct(known.flat_map(|at| at.voters.values()).chain(others))
    }

    /// Where to look for the controllers.
    pub fn controllers(&self) -> Vec<String> {
        self.addresses(0, &self.0.given)
    }

    /// Takes in what a server knows from its own disk. That decides its cluster.
    pub fn observe(&self, own: Directory, peers: Vec<String>) {
        let mut state = self.state();
        if let Some((_, known)) = &mut state.own {
            *known = peers;
        }
        if own.cluster.is_some() && own.cluster != state.directory.cluster {
            (state.directory, state.digest) = Default::default();
            self.0.changes.fetch_add(1, Relaxed);
        }
        drop(state);
        self.merge(own);
    }

    /// Takes in the newest configuration. A group that has just joined is in no directory yet.
    pub fn note_groups(&self, newest: &Config) {
        self.state().joined.clone_from(&newest.groups);
    }

    /// Asks a server that was named as a leader, and is not among the known members. These have
    /// changed, and the caller's requests may go on without a failure until all it knows are gone.
    pub fn note_stranger(&self, server: &str) {
        let named = &mut self.state().named;
        if named.iter().any(|known| known == server) {
            return;
        }
        named.truncate(SAMPLE - 1);
        named.push_front(server.to_owned());
        let (finder, server) = (self.clone(), server.to_owned());
        spawn(async move { finder.exchange(&server).await });
    }

    /// Answers [`Request::Exchange`]. Whoever calls cannot decide this server's cluster: it may be
    /// of one that had the address before.
    pub fn answer(&self, digest: u64, news: Option<Directory>) -> Option<Directory> {
        if let Some(news) = news.filter(|_| self.cluster().is_some()) {
            self.merge(news);
        }
        let state = self.state();
        (state.digest != digest).then(|| state.directory.clone())
    }

    fn merge(&self, news: Directory) {
        let mut state = self.state();
        if state.directory.merge(news) {
            state.digest = state.directory.digest();
            self.0.changes.fetch_add(1, Relaxed);
        }
    }

    /// Asks `controller`, which has just served a request. From then on it asks every [`REFRESH`],
    /// as long as this value lives. Only the first call counts, and none in a server.
    pub(crate) fn follow(&self, controller: Option<String>) {
        let mut state = self.state();
        if std::mem::replace(&mut state.is_followed, true) {
            return;
        }
        state.partner = controller;
        let finder = Arc::downgrade(&self.0);
        spawn(async move {
            while let Some(finder) = finder.upgrade() {
                let finder = Finder(finder);
                finder.refresh().await;
                finder.0.asked.close();
                drop(finder);
                sleep(REFRESH).await;
            }
        });
    }

    /// For a client whose request a controller has served: waits until that one was asked.
    pub async fn first_asked(&self) {
        let _ = self.0.asked.acquire().await;
    }

    /// Compares directories with one controller. If that has no leader, it searches.
    pub async fn refresh(&self) {
        let partner = self.state().partner.clone();
        if let Some(partner) = partner
            && self.exchange(&partner).await
        {
            return;
        }
        self.state().partner = None;
        self.search();
    }

    /// Whether a controller that has a leader has answered lately.
    pub fn has_partner(&self) -> bool {
        self.state().partner.is_some()
    }

    /// Notes that requests to a group fail.
    pub fn suspect(&self, group: GroupId) {
        self.state().suspects.insert(group);
    }

    /// The groups that were suspected since the last call.
    pub fn take_suspects(&self) -> BTreeSet<GroupId> {
        std::mem::take(&mut self.state().suspects)
    }

    /// Asks the controllers and other servers in the background, unless it has just done that.
    pub fn search(&self) {
        let last = &mut self.state().searched;
        if last.is_some_and(|at| at.elapsed() < ANSWER) {
            return;
        }
        *last = Some(now());
        let finder = self.clone();
        spawn(async move {
            for server in finder.sample() {
                let finder = finder.clone();
                spawn(async move { finder.exchange(&server).await });
            }
        });
    }

    /// The controllers, a server's peers, and the next [`SAMPLE`] of all others.
    fn sample(&self) -> Vec<String> {
        let controllers = self.controllers();
        let state = &mut *self.state();
        let (groups, joined) = (&state.directory.groups, state.joined.iter());
        let mut all = Vec::from_iter(groups.range(1..).flat_map(|(_, at)| at.voters.values()));
        let unlocated = joined.filter(|(id, _)| !groups.contains_key(id));
        all.extend(unlocated.flat_map(|(_, joined)| &joined.servers));
        all.extend(&state.named);
        let next = all.iter().cycle().skip(state.sampled % all.len().max(1));
        state.sampled += SAMPLE;
        let peers = state.own.iter().flat_map(|(_, peers)| peers);
        distinct((controllers.iter().chain(peers)).chain(next.take(SAMPLE).copied()))
    }

    /// Compares directories with one server. Returns whether it is a controller that has a leader.
    pub async fn exchange(&self, server: &str) -> bool {
        let Some(Heard { group, response }) = self.ask(server, &self.offer(), ANSWER).await else {
            return false;
        };
        if let Some(theirs) = response.directory.filter(|_| self.believes(server, group)) {
            let digest = theirs.digest();
            self.merge(theirs);
            if let Some(rest) = self.rest(digest) {
                self.ask(server, &rest, ANSWER).await;
            }
        }
        let is_fit = group == 0 && response.has_leader;
        if is_fit {
            self.state().partner.get_or_insert(server.to_owned());
        }
        is_fit
    }

    /// The first request of an exchange. A server tells where its own group is.
    fn offer(&self) -> Request {
        let state = self.state();
        let news = state.own.as_ref().map(|(group, _)| {
            let location = state.directory.groups.get(group).cloned();
            Directory::of(state.directory.cluster, *group, location)
        });
        let (digest, news) = (state.digest, news.unwrap_or_default());
        Request::Exchange { digest, news }
    }

    /// The second, if a server knows more than one whose directory has this digest.
    fn rest(&self, theirs: u64) -> Option<Request> {
        let state = self.state();
        let (digest, all) = (state.digest, &state.directory);
        (state.own.is_some() && digest != theirs).then(|| Request::Exchange {
            digest,
            news: all.clone(),
        })
    }

    /// Only a controller or a peer can say which cluster this is.
    fn believes(&self, server: &str, group: GroupId) -> bool {
        let state = self.state();
        let is_peer = |(own, peers): &(GroupId, Vec<String>)| {
            *own == group && peers.iter().any(|peer| peer == server)
        };
        state.directory.cluster.is_some() || group == 0 || state.own.as_ref().is_some_and(is_peer)
    }

    /// `None`: no server of this cluster answers there in time.
    async fn ask(&self, server: &str, request: &Request, deadline: Duration) -> Option<Heard> {
        let link = self.link(server);
        let answer = link.call(directory::CHANNEL, encode_versioned(request), deadline);
        let response = decode_versioned(&answer.await.ok()?)?;
        link.peer()?.group.map(|group| Heard { group, response })
    }

    fn link(&self, server: &str) -> Link {
        let mut state = self.state();
        state.links.retain(|_, (used, _)| used.elapsed() < UNUSED);
        if state.links.len() >= MAX_LINKS && !state.links.contains_key(server) {
            let oldest = state.links.iter().min_by_key(|(_, (used, _))| *used);
            if let Some(oldest) = oldest.map(|(server, _)| server.clone()) {
                state.links.remove(&oldest);
            }
        }
        let (used, link) = state.links.entry(server.to_owned()).or_insert_with(|| {
            let (finder, own) = (Arc::downgrade(&self.0), self.0.hello.clone());
            // A server of another cluster refuses it.
            let hello = move || {
                let (own, finder) = (own(), finder.upgrade().map(Finder));
                let cluster = own.cluster.or_else(|| finder?.cluster());
                Hello { cluster, ..own }
            };
            let any = Arc::new(|_: &Hello| Ok(()));
            let link = Link::new(server, Limits::default(), Arc::new(hello), any);
            (now(), link)
        });
        *used = now();
        link.clone()
    }
}

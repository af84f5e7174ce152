//! Turns "host:port" into addresses, for all links of a process together.
//!
//! Every attempt to connect starts a lookup, so a name that has changed is followed. But a name
//! that was found before does not wait for a resolver that is slow or dead: the attempt uses the
//! addresses of the last lookup that succeeded. A lookup runs to its end whether or not anybody
//! still waits for it, on a thread that is not one of the disk's.

use crate::clock::{Duration, Instant, now, timeout};
use crate::sync::lock;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock, Mutex};
use tokio::sync::watch;

/// Time for the lookup of a name of which no address is known.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Age of a lookup after which the known addresses are used without it.
const LOOKUP_WAIT: Duration = Duration::from_millis(50);

/// Lookups that run at once. Others wait, each name once.
const MAX_LOOKUPS: usize = 64;

/// Names that are remembered. Beyond it, all without a lookup under way are forgotten.
const MAX_NAMES: usize = 4096;

/// Addresses of one name that are tried. Further ones are ignored.
const MAX_ADDRESSES: usize = 16;

/// Asks the name service. Blocks.
type Resolver = Box<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// Where a target may be.
pub(super) struct Addresses {
    /// In the order in which to try them. Not empty.
    pub(super) list: Vec<SocketAddr>,
    /// Why the latest lookup failed. The addresses are older then, and may be somebody else's.
    pub(super) doubt: Option<String>,
}

/// The addresses to which "host:port" leads; none if the name is not known.
pub async fn resolve(target: &str) -> Vec<SocketAddr> {
    let found = Names::system().find(target).await;
    found.map_or_else(|_| Vec::new(), |addresses| addresses.list)
}

/// What is known about names.
pub(super) struct Names {
    resolver: Resolver,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    names: BTreeMap<String, Name>,
    /// Names whose lookups wait for a thread.
    queue: VecDeque<String>,
    threads: usize,
}

#[derive(Default)]
struct Name {
    /// Of the last lookup that succeeded. The one that was last connected to is first.
    addresses: Vec<SocketAddr>,
    /// Of the last lookup, if it failed.
    error: Option<String>,
    /// When the lookup under way was asked for. The sender is dropped at its end.
    lookup: Option<(Instant, watch::Sender<()>)>,
}

impl Names {
    pub(super) fn new(resolver: Resolver) -> Arc<Names> {
        let state = Mutex::default();
        Arc::new(Names { resolver, state })
    }

    /// Those of the system's resolver.
    pub(super) fn system() -> Arc<Names> {
        static SYSTEM: LazyLock<Arc<Names>> =
            LazyLock::new(|| Names::new(Box::new(|name| Ok(name.to_socket_addrs()?.collect()))));
        SYSTEM.clone()
    }

    /// The addresses of `target`, or why there are none.
    pub(super) async fn find(self: &Arc<Self>, target: &str) -> Result<Addresses, String> {
        let (mut list, mut doubt) = match target.parse() {
            Ok(address) => (vec![address], None),
            // Its lookups take no time, and one simulation must not remember another.
            Err(_) if crate::testing::SIMULATED => match tokio::net::lookup_host(target).await {
                Ok(found) => (found.collect(), None),
                Err(error) => (Vec::new(), Some(error.to_string())),
            },
            Err(_) => self.look_up(target).await,
        };
        // The name service takes precedence. Where it does not know the name, RFC 6761 defines it.
        if let Some(loopback) = loopback_name(target).filter(|address| !list.contains(address)) {
            doubt = doubt.filter(|_| !list.is_empty());
            list.push(loopback);
        }
        match list.is_empty() {
            true => Err(doubt.unwrap_or_else(|| "the lookup of its name has not ended".into())),
            false => Ok(Addresses { list, doubt }),
        }
    }

    /// Notes that `address` led to the server that `target` means. It is tried first from now on.
    pub(super) fn connected(&self, target: &str, address: SocketAddr) {
        if let Some(name) = lock(&self.state).names.get_mut(target) {
            name.addresses.sort_by_key(|known| *known != address);
        }
    }

    /// The known addresses and the last error, after a lookup or after the time for it.
    async fn look_up(self: &Arc<Self>, target: &str) -> (Vec<SocketAddr>, Option<String>) {
        let (mut ended, limit) = self.start(target);
        let _ = timeout(limit, ended.changed()).await;
        let state = lock(&self.state);
        let name = state.names.get(target);
        name.map_or_else(Default::default, |name| {
            (name.addresses.clone(), name.error.clone())
        })
    }

    /// Starts a lookup unless one is under way. Returns its end, and how long to wait for that.
    fn start(self: &Arc<Self>, target: &str) -> (watch::Receiver<()>, Duration) {
        let mut state = lock(&self.state);
        if state.names.len() >= MAX_NAMES && !state.names.contains_key(target) {
            state.names.retain(|_, name| name.lookup.is_some());
        }
        let name = state.names.entry(target.to_owned()).or_default();
        let is_new = name.lookup.is_none();
        let (since, end) = name
            .lookup
            .get_or_insert_with(|| (now(), watch::Sender::new(())));
        let limit = match name.addresses.is_empty() {
            true => LOOKUP_TIMEOUT,
            false => LOOKUP_WAIT.saturating_sub(now().duration_since(*since)),
        };
        let ended = end.subscribe();
        if is_new {
            state.queue.push_back(target.to_owned());
            self.add_thread(&mut state);
        }
        (ended, limit)
    }

    fn add_thread(self: &Arc<Self>, state: &mut State) {
        if state.threads >= MAX_LOOKUPS {
            return;
        }
        let names = self.clone();
        let thread = std::thread::Builder::new().name("lookup".into());
        match thread.spawn(move || names.work()) {
            Ok(_) => state.threads += 1,
            Err(error) if state.threads == 0 => {
                if let Some(target) = state.queue.pop_back() {
                    state.note(&target, Err(error));
                }
            }
            // One of the others takes it.
            Err(_) => {}
        }
    }

    /// Looks names up until none waits. Blocks.
    fn work(&self) {
        let mut state = lock(&self.state);
        while let Some(target) = state.queue.pop_front() {
            drop(state);
            let found = (self.resolver)(&target);
            state = lock(&self.state);
            state.note(&target, found);
        }
        state.threads -= 1;
    }
}

impl State {
    /// Ends a lookup.
    fn note(&mut self, target: &str, found: io::Result<Vec<SocketAddr>>) {
        let Some(name) = self.names.get_mut(target) else {
            return;
        };
        name.lookup = None;
        name.error = match found {
            Ok(found) if found.is_empty() => Some("its name has no address".into()),
            Ok(found) => {
                name.addresses = in_order(found, name.addresses.first().copied());
                None
            }
            Err(error) => Some(error.to_string()),
        };
    }
}

/// `best` if it is among them, then both families in turn (RFC 8305): one may be cut off entirely.
fn in_order(found: Vec<SocketAddr>, best: Option<SocketAddr>) -> Vec<SocketAddr> {
    let mut ranked: Vec<(usize, SocketAddr)> = Vec::new();
    for address in found {
        if ranked.iter().all(|(_, known)| *known != address) {
            let family = ranked
                .iter()
                .filter(|(_, a)| a.is_ipv6() == address.is_ipv6());
            ranked.push((family.count(), address));
        }
    }
    ranked.sort_by_key(|(rank, address)| (Some(*address) != best, *rank));
    let addresses = ranked.into_iter().map(|(_, address)| address);
    addresses.take(MAX_ADDRESSES).collect()
}

/// The loopback address for names under ".localhost", which name servers need not know (RFC 6761).
fn loopback_name(target: &str) -> Option<SocketAddr> {
    let (name, port) = target.rsplit_once(':')?;
    let is_local = name.to_ascii_lowercase().ends_with(".localhost");
    let port = port.parse().ok()?;
    is_local.then_some((Ipv4Addr::LOCALHOST, port).into())
}

#[cfg(all(test, not(madsim)))]
#[path = "names_tests.rs"]
mod tests;

//! The connections of a port, as CLIENT LIST and CLIENT KILL know them.

use super::errors::not_an_integer;
use super::tracking::Inbox;
use super::waits::Interrupt;
use bytes::Bytes;
use ctrler::access::Guard;
use ctrler::access::{Caller, Denied};
use ctrler_client::users::DEFAULT;
use kv_redis::{Protocol, Reply, number};
use raft::identity::Identity;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use world::account::Account;
use world::clock::{Instant, now};
use world::sync::lock;

/// What CLIENT shows of a connection.
pub(super) struct Client {
    pub(super) id: u64,
    peer: String,
    /// The server's end of the connection.
    local: String,
    since: Instant,
    pub(super) info: Mutex<ClientInfo>,
    killed: Arc<Notify>,
    /// Its login holds no more.
    pub(super) logged_out: Arc<Notify>,
    pub(super) interrupt: Interrupt,
    pub(super) invalidations: Arc<Inbox>,
}

#[derive(Clone, Default)]
pub(super) struct ClientInfo {
    pub(super) name: Bytes,
    /// `None`: it has not logged in.
    pub(super) user: Option<String>,
    /// The ticket of the connection's login, by which the guard checks that the login still holds.
    pub(super) ticket: Option<u128>,
    pub(super) library: Bytes,
    pub(super) library_version: Bytes,
    pub(super) last_command: Option<&'static str>,
    pub(super) protocol: Protocol,
    pub(super) active: Option<Instant>,
    pub(super) read_only: bool,
    pub(super) database: u8,
    pub(super) monitors: bool,
    /// While it tracks: the connection that it redirects to, and whether it is in broadcast mode.
    pub(super) tracks: Option<(Option<u64>, bool)>,
    /// Its patterns, channels and shard channels.
    pub(super) filters: [usize; 3],
    /// Commands since MULTI, and their bytes.
    pub(super) queued: Option<(usize, usize)>,
    /// The number of keys that it watches.
    pub(super) watched: usize,
}

impl ClientInfo {
    /// What `CLIENT GETREDIR` returns.
    pub(super) fn redirect(&self) -> i64 {
        self.tracks.map_or(-1, |(id, _)| id.unwrap_or(0) as i64)
    }

    fn user(&self) -> &str {
        self.user.as_deref().unwrap_or(DEFAULT)
    }
}

/// The connections of a port.
pub(super) struct Clients {
    /// The ids of its connections follow this one.
    base: u64,
    accepted: AtomicU64,
    account: Account,
    open: Mutex<BTreeMap<u64, Arc<Client>>>,
}

impl Clients {
    /// Each port of a cluster has ids of its own, below 2^53. Behind a load balancer, `REDIRECT` or
    /// `CLIENT KILL` would otherwise hit a stranger.
    pub(super) fn new(own: &Identity, is_cluster: bool, account: &Account) -> Clients {
        let server = match own.node {
            // A spare, or a server that waits for its admission, has no number. Its ids begin at a
            // random place among those of the groups from 513 on.
            0 => (1 << 52) | (own.disk as u64 % (1 << 51)),
            node => ((own.group.wrapping_sub(1) % 1024) << 43) | (((node - 1) % 64) << 37),
        };
        Clients {
            base: server + (u64::from(is_cluster) << 36),
            accepted: AtomicU64::new(0),
            account: account.clone(),
            open: Mutex::default(),
        }
    }

    pub(super) fn get(&self, id: u64) -> Option<Arc<Client>> {
        lock(&self.open).get(&id).cloned()
    }

    /// Number of those that have `CLIENT TRACKING` on.
    pub(super) fn tracking(&self) -> usize {
        lock(&self.open)
            .values()
            .filter(|client| lock(&client.info).tracks.is_some())
            .count()
    }

    /// A new connection between these addresses.
    pub(super) fn add(&self, peer: SocketAddr, local: Option<SocketAddr>) -> Arc<Client> {
        // A port that listens on IPv6 and IPv4 sees addresses of the latter in the former's form.
        let text = |at: SocketAddr| SocketAddr::new(at.ip().to_canonical(), at.port()).to_string();
        let client = Arc::new(Client {
            id: self.base + self.accepted.fetch_add(1, Ordering::Relaxed) + 1,
            peer: text(peer),
            local: local.map(text).unwrap_or_default(),
            since: now(),
            info: Mutex::default(),
            killed: Arc::default(),
            logged_out: Arc::default(),
            interrupt: Interrupt::default(),
            invalidations: Arc::new(Inbox::new(&self.account)),
        });
        lock(&self.open).insert(client.id, client.clone());
        client
    }

    pub(super) fn remove(&self, id: u64) {
        lock(&self.open).remove(&id);
    }

    /// Tells the connections whose users are removed, or have got another password.
    pub(super) async fn follow_users(&self, guard: &Guard) -> Infallible {
        loop {
            let changed = guard.next_change();
            for client in self.all() {
                let info = lock(&client.info);
                let rights = |name| guard.rights(Caller::User(name, info.ticket));
                if matches!(
                    info.user.as_deref().map(rights),
                    Some(Err(Denied::LoggedOut))
                ) {
                    client.logged_out.notify_one();
                }
            }
            changed.await;
        }
    }

    fn all(&self) -> Vec<Arc<Client>> {
        lock(&self.open).values().cloned().collect()
    }

    pub(super) fn count(&self) -> usize {
        lock(&self.open).len()
    }

    /// Number of those that have subscribed to something.
    pub(super) fn subscribers(&self) -> usize {
        let listens = |client: &&Arc<Client>| lock(&client.info).filters != [0; 3];
        lock(&self.open).values().filter(listens).count()
    }

    /// Number of those that watch keys.
    pub(super) fn watching(&self) -> usize {
        let watches = |client: &&Arc<Client>| lock(&client.info).watched > 0;
        lock(&self.open).values().filter(watches).count()
    }

    /// Number of those that wait in a blocking command.
    pub(super) fn blocked(&self) -> usize {
        lock(&self.open)
            .values()
            .filter(|client| client.interrupt.is_blocked())
            .count()
    }

    /// CLIENT UNBLOCK id, perhaps with TIMEOUT or ERROR.
    pub(super) fn unblock(&self, args: &[Bytes]) -> Reply {
        let reply = match args.get(1).map(|how| how.to_ascii_lowercase()).as_deref() {
            None | Some(b"timeout") => Reply::NullArray,
            Some(b"error") => Reply::Error("UNBLOCKED client unblocked via CLIENT UNBLOCK".into()),
            _ => return Reply::error("CLIENT UNBLOCK reason should be TIMEOUT or ERROR"),
        };
        let Some(id) = number::integer(&args[0]) else {
            return not_an_integer();
        };
        let found = self.get(id as u64);
        Reply::Integer(
            found
                .is_some_and(|client| client.interrupt.unblock(reply))
                .into(),
        )
    }

    /// Connections accepted so far.
    pub(super) fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }

    /// CLIENT LIST, of all or by TYPE type or ID id …. `asking`: the connection that asks, and its
    /// request.
    pub(super) fn list(&self, filter: &[Bytes], asking: (u64, &[Bytes])) -> Result<Reply, Reply> {
        let mut listed = self.all();
        match filter {
            [] => {}
            [option, kind] if option.eq_ignore_ascii_case(b"type") => {
                let kind = client_type(kind)?;
                listed.retain(|client| client.kind() == kind);
            }
            [option, ids @ ..] if option.eq_ignore_ascii_case(b"id") && !ids.is_empty() => {
                let ids: Option<BTreeSet<i64>> = ids.iter().map(|id| number::integer(id)).collect();
                let ids = ids.ok_or_else(|| Reply::error("Invalid client ID"))?;
                listed.retain(|client| ids.contains(&(client.id as i64)));
            }
            _ => return Err(Reply::error("syntax error")),
        }
        let line = |client: &Arc<Client>| client.line((client.id == asking.0).then_some(asking.1));
        Ok(Reply::Text(listed.iter().map(line).collect()))
    }

    /// CLIENT KILL address, or CLIENT KILL with filters that must all match. Returns the reply, and
    /// whether the connection that asks is among those found: it closes itself after the reply.
    pub(super) fn kill(
        &self,
        filters: &[Bytes],
        asking: u64,
        guard: &Guard,
    ) -> Result<(Reply, bool), Reply> {
        let found = match filters {
            [address] => {
                let mut found = self.all();
                found.retain(|client| client.peer.as_bytes() == address);
                found
            }
            _ => self.matching(filters, asking, guard)?,
        };
        for client in found.iter().filter(|client| client.id != asking) {
            self.remove(client.id);
            client.killed.notify_one();
        }
        let reply = match filters {
            [_] if found.is_empty() => Reply::error("No such client"),
            [_] => Reply::ok(),
            _ => Reply::count(found.len()),
        };
        Ok((reply, found.iter().any(|client| client.id == asking)))
    }

    /// The connections that match the filters of CLIENT KILL. Of two filters of a kind the last one
    /// counts.
    fn matching(
        &self,
        filters: &[Bytes],
        asking: u64,
        guard: &Guard,
    ) -> Result<Vec<Arc<Client>>, Reply> {
        let (mut id, mut peer, mut local, mut user) = (None, None, None, None);
        let users = guard.users().unwrap_or_default();
        let is_user =
            |name: &Bytes| name == DEFAULT || users.by_name.keys().any(|known| known == name);
        let (mut kind, mut skips, mut age) = (None, true, 0);
        let positive = |value: &[u8], name: &str| match number::integer(value) {
            Some(number @ 1..) => Ok(number as u64),
            _ => Err(Reply::error(format_args!(
                "{name} should be greater than 0"
            ))),
        };
        for filter in filters.chunks(2) {
            match (&filter[0].to_ascii_lowercase()[..], filter.get(1)) {
                (b"id", Some(value)) => id = Some(positive(value, "client-id")?),
                (b"maxage", Some(value)) => age = positive(value, "maxage")?,
                (b"addr", Some(value)) => peer = Some(value),
                (b"laddr", Some(value)) => local = Some(value),
                (b"type", Some(value)) => kind = Some(client_type(value)?),
                (b"user", Some(value)) if is_user(value) => user = Some(value),
                (b"user", Some(value)) => {
                    let user = value.escape_ascii();
                    return Err(Reply::error(format_args!("No such user '{user}'")));
                }
                (b"skipme", Some(value)) if value.eq_ignore_ascii_case(b"yes") => skips = true,
                (b"skipme", Some(value)) if value.eq_ignore_ascii_case(b"no") => skips = false,
                _ => return Err(Reply::error("syntax error")),
            }
        }
        let mut found = self.all();
        found.retain(|client| {
            kind.is_none_or(|kind| kind == client.kind())
                && !(skips && client.id == asking)
                && id.is_none_or(|id| id == client.id)
                && peer.is_none_or(|peer| *peer == client.peer)
                && local.is_none_or(|local| *local == client.local)
                && user.is_none_or(|user| user == lock(&client.info).user())
                && client.since.elapsed().as_secs() >= age
        });
        Ok(found)
    }
}

impl Client {
    fn kind(&self) -> Type {
        match lock(&self.info).filters {
            [0, 0, 0] => Type::Normal,
            _ => Type::Pubsub,
        }
    }

    /// The name of its user.
    pub(super) fn user(&self) -> String {
        lock(&self.info).user().to_owned()
    }

    /// Its address.
    pub(super) fn peer(&self) -> &str {
        &self.peer
    }

    /// Resolves when the connection is to be closed.
    pub(super) fn killed(&self) -> Arc<Notify> {
        self.killed.clone()
    }

    /// Its line in CLIENT LIST. `request`: the arguments of CLIENT, if it is the one that asks.
    pub(super) fn line(&self, request: Option<&[Bytes]>) -> String {
        let info = lock(&self.info).clone();
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let age = self.since.elapsed().as_secs();
        let idle = info.active.map_or(age, |at| at.elapsed().as_secs());
        let flags = [
            (info.monitors, 'O'),
            (self.kind() == Type::Pubsub, 'P'),
            (info.queued.is_some(), 'x'),
            (self.interrupt.is_blocked(), 'b'),
            (info.tracks.is_some(), 't'),
            (
                info.tracks.is_some_and(|(_, is_broadcast)| is_broadcast),
                'B',
            ),
            (info.read_only, 'r'),
        ];
        let flags: String = flags
            .iter()
            .filter(|(is, _)| *is)
            .map(|(_, flag)| flag)
            .collect();
        let flags = if flags.is_empty() { "N" } else { &flags };
        let (multi, queued) = info.queued.map_or((-1, 0), |(n, bytes)| (n as i64, bytes));
        let (received, arguments) = request.map_or((0, 0), request_bytes);
        let resp = if info.protocol == Protocol::V3 { 3 } else { 2 };
        let ([psub, sub, ssub], database, watched) = (info.filters, info.database, info.watched);
        // Clients and tools expect all fields of Redis, in its order.
        format!(
            "id={} addr={} laddr={} fd=0 name={} age={age} idle={idle} flags={flags} \
             db={database} sub={sub} psub={psub} ssub={ssub} \
             multi={multi} watch={watched} qbuf={received} qbuf-free=0 argv-mem={arguments} \
             multi-mem={queued} rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem={} events=r cmd={} \
             user={} redir={} resp={resp} lib-name={} lib-ver={}\n",
            self.id,
            self.peer,
            self.local,
            text(&info.name),
            received + arguments + queued,
            info.last_command.unwrap_or("NULL"),
            info.user(),
            info.redirect(),
            text(&info.library),
            text(&info.library_version),
        )
    }
}

/// Bytes of CLIENT with these arguments: on the wire, and of the words alone.
fn request_bytes(arguments: &[Bytes]) -> (usize, usize) {
    let lengths = || arguments.iter().map(Bytes::len).chain(["client".len()]);
    let head = |number: usize| number.to_string().len() + "$\r\n".len();
    let words: usize = lengths().map(|len| head(len) + len + 2).sum();
    (head(arguments.len() + 1) + words, lengths().sum())
}

#[derive(Clone, Copy, PartialEq)]
enum Type {
    Normal,
    Pubsub,
    /// No connection is one.
    Replication,
}

fn client_type(kind: &Bytes) -> Result<Type, Reply> {
    match &kind.to_ascii_lowercase()[..] {
        b"normal" => Ok(Type::Normal),
        b"pubsub" => Ok(Type::Pubsub),
        b"master" | b"replica" | b"slave" => Ok(Type::Replication),
        _ => Err(Reply::error(format_args!(
            "Unknown client type '{}'",
            kind.escape_ascii()
        ))),
    }
}

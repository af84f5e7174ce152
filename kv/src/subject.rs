//! The server that an HTTP port tells about.

use crate::neighbours::Neighbours;
use crate::page::{Page, Start};
use bytes::Bytes;
use ctrler::access::Rights;
use ctrler::machine::Controller;
use ctrler::server::Watch;
use kv_machine::KvMachine;
use raft::Replica;
use raft::identity::SPARE;
use raft::measure::Counter;
use raft::replica::Options;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Where the server shows itself while its replica runs.
pub(crate) enum Seen {
    Member(Watch<KvMachine>),
    Controller(Watch<Controller>),
}

/// The flags of `kv` on which `/readyz` depends.
#[derive(Default)]
pub(crate) struct ReadyFlags {
    /// The controller on the same machine, by `--beside`.
    pub(crate) beside: Option<String>,
    /// It has `--redis-proxy`, without which a spare serves nobody.
    pub(crate) has_proxy: bool,
}

/// The server of this process, from before its start to its end.
pub(crate) struct Subject {
    pub(crate) seen: Seen,
    /// Its group by its flags.
    group: u64,
    /// Its number by its flags: 0 with `--join`.
    pub(crate) node: u64,
    /// The controllers that its flags name.
    ctrlers: Vec<String>,
    /// The members of its group that its flags name.
    peers: Vec<String>,
    pub(crate) ready_flags: ReadyFlags,
    neighbours: OnceLock<Neighbours>,
    page: Page,
    /// Free bytes below which its disk is short, and below which it is nearly full.
    pub(crate) reserves: (u64, u64),
    /// When the process started, in milliseconds since 1970.
    pub(crate) started_ms: i64,
    /// HTTP connections that were closed to make room for another.
    pub(crate) evicted: Counter,
    stopping: AtomicBool,
}

impl Subject {
    pub(crate) fn new(
        seen: Seen,
        options: &Options,
        ctrlers: Vec<String>,
        ready_flags: ReadyFlags,
    ) -> Arc<Subject> {
        Arc::new(Subject {
            seen,
            group: options.group,
            node: options.node,
            ctrlers,
            peers: options.peers.values().cloned().collect(),
            ready_flags,
            neighbours: OnceLock::new(),
            page: Page::default(),
            reserves: (options.log.reserve_bytes, options.store.reserve_bytes),
            started_ms: world::clock::unix_ms(),
            evicted: Counter::default(),
            stopping: AtomicBool::new(false),
        })
    }

    /// Whether its flags name a server of its group by this host.
    pub(crate) fn has_name(&self, host: &str) -> bool {
        let mut hosts = self.peers.iter().filter_map(|peer| peer.rsplit_once(':'));
        hosts.any(|(own, _)| own.eq_ignore_ascii_case(host))
    }

    /// The servers that `/readyz` asks for the member with this replica.
    pub(crate) fn neighbours(&self, replica: &Replica<KvMachine>) -> &Neighbours {
        self.neighbours.get_or_init(|| {
            // All controllers that the flags name may have been replaced since.
            let mut ctrlers = replica.identity().later.controllers;
            ctrlers.extend(self.ctrlers.iter().cloned());
            Neighbours::new(ctrlers, self.ready_flags.beside.as_deref())
        })
    }

    /// Tells the server where its HTTP port is.
    pub(crate) fn listens(&self, address: SocketAddr) {
        let _ = match &self.seen {
            Seen::Member(watch) => watch.port().set(address),
            Seen::Controller(watch) => watch.port().set(address),
        };
    }

    /// Its group. `None`: it is a spare that has none, or has not opened its directory.
    pub(crate) fn group(&self) -> Option<u64> {
        let running = match &self.seen {
            Seen::Member(watch) => watch.get().map(|server| server.replica.setup().0.group),
            Seen::Controller(watch) => watch.get().map(|_| 0),
        };
        Some(running.unwrap_or(self.group)).filter(|group| *group != SPARE)
    }

    /// The data of the page.
    pub(crate) async fn page_data(&self, rights: &Rights) -> Option<Bytes> {
        self.page.data(self.start(), rights).await
    }

    /// The hottest and the largest keys that a viewer may see.
    pub(crate) async fn page_keys(&self, rights: &Rights) -> Option<Bytes> {
        self.page.keys(self.start(), rights).await
    }

    /// All that the flags name may have been replaced since.
    fn start(&self) -> Start {
        let (mut ctrlers, mut peers) = (self.ctrlers.clone(), self.peers.clone());
        match &self.seen {
            Seen::Member(watch) => {
                if let Some(server) = watch.get() {
                    ctrlers.extend(server.replica.identity().later.controllers);
                    peers.extend(server.replica.addresses().into_values());
                }
            }
            Seen::Controller(watch) => {
                let known = watch.get().map(|server| server.replica.addresses());
                ctrlers.extend(known.unwrap_or_default().into_values());
            }
        }
        ctrlers.sort();
        ctrlers.dedup();
        let own = self.group().map(|group| (group, peers));
        Start { ctrlers, own }
    }

    /// The server was told to stop.
    pub(crate) fn stops(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}

//! The spans of a run, in bounded memory.

use crate::campaign::span::{Kind, Span};
use madsim::task::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;

/// About how many bytes the spans that have ended may take. Beyond that the oldest are forgotten.
const ROOM: usize = 48 << 20;

/// Spans by their numbers, which count their beginnings.
#[derive(Default)]
pub(super) struct Log {
    /// The simulated time (µs).
    pub(super) now: u64,
    count: u64,
    open: BTreeMap<u64, Span>,
    ended: VecDeque<(u64, Span)>,
    bytes: usize,
    machines: BTreeMap<NodeId, String>,
    hosts: BTreeMap<String, String>,
}

fn bytes(span: &Span) -> usize {
    let keys = span.keys.iter().map(|key| size_of::<String>() + key.len());
    size_of::<Span>() + span.text.len() + span.outcome.len() + keys.sum::<usize>()
}

impl Log {
    pub(super) fn name(&mut self, node: NodeId, name: &str, ip: Ipv4Addr) {
        self.machines.insert(node, name.into());
        self.hosts.insert(ip.to_string(), name.into());
    }

    fn machine(&self, node: NodeId) -> String {
        let name = self.machines.get(&node).cloned();
        name.unwrap_or_else(|| format!("machine-{node}"))
    }

    /// The name of the machine at an address, or else the address.
    pub(super) fn server(&self, address: &str) -> String {
        let host = address.split(':').next().unwrap_or_default();
        self.hosts.get(host).map_or(address, String::as_str).into()
    }

    /// A span that begins now on a machine.
    pub(super) fn span(&self, kind: Kind, node: NodeId, text: String) -> Span {
        Span {
            kind,
            from_us: self.now,
            machine: self.machine(node),
            text,
            ..Span::default()
        }
    }

    /// A span that begins now on the machine of the present task.
    pub(super) fn here(&self, kind: Kind, text: String) -> Span {
        self.span(kind, madsim::plugin::node(), text)
    }

    /// Adds a span that is open, and returns its number.
    pub(super) fn begin(&mut self, span: Span) -> u64 {
        self.count += 1;
        self.open.insert(self.count, span);
        self.count
    }

    /// Adds a span that ends at once.
    pub(super) fn moment(&mut self, span: Span) {
        self.count += 1;
        self.keep(self.count, span);
    }

    pub(super) fn open(&mut self, number: u64) -> Option<&mut Span> {
        self.open.get_mut(&number)
    }

    /// The open spans of one kind of a transaction, with their numbers.
    pub(super) fn open_of(
        &mut self,
        kind: Kind,
        secret: u64,
    ) -> impl Iterator<Item = (u64, &mut Span)> {
        let all = self.open.iter_mut().map(|(number, span)| (*number, span));
        all.filter(move |(_, span)| span.kind == kind && span.owner == Some(secret))
    }

    /// Ends a span, if it is open. An outcome that it already has stays.
    pub(super) fn end(&mut self, number: u64, outcome: &str) {
        if let Some(mut span) = self.open.remove(&number) {
            if span.outcome.is_empty() {
                span.outcome = outcome.into();
            }
            self.keep(number, span);
        }
    }

    pub(super) fn end_all_of(&mut self, node: NodeId, outcome: &str) {
        let machine = self.machine(node);
        let own = self.open.iter().filter(|(_, span)| span.machine == machine);
        for number in Vec::from_iter(own.map(|(number, _)| *number)) {
            self.end(number, outcome);
        }
    }

    /// Opens the span that has ended last again, if that was at this moment, and it `continues`.
    pub(super) fn reopen(&mut self, continues: impl FnOnce(&Span) -> bool) -> Option<u64> {
        let (_, last) = self.ended.back()?;
        if last.to_us != Some(self.now) || !continues(last) {
            return None;
        }
        let (number, mut span) = self.ended.pop_back()?;
        self.bytes -= bytes(&span);
        (span.to_us, span.outcome) = (None, String::new());
        self.open.insert(number, span);
        Some(number)
    }

    /// Adds a span that ends now.
    pub(super) fn keep(&mut self, number: u64, mut span: Span) {
        span.to_us = Some(self.now);
        self.bytes += bytes(&span);
        self.ended.push_back((number, span));
        while self.bytes > ROOM
            && let Some((_, oldest)) = self.ended.pop_front()
        {
            self.bytes -= bytes(&oldest);
        }
    }

    pub(super) fn spans(&self) -> Vec<Span> {
        let ended = self.ended.iter().map(|(number, span)| (number, span));
        let mut all = Vec::from_iter(ended.chain(&self.open));
        all.sort_by_key(|(number, _)| **number);
        all.into_iter().map(|(_, span)| span.clone()).collect()
    }
}

//! Which master of a Redis Cluster has which slots.

use super::super::queue::Stop;
use super::login::Login;
use super::node::{Node, RESHARDING};
use kv_admin::follow::{elements, slot_ranges, text};
use std::collections::BTreeSet;

/// First slot, last slot, master. Slots may be missing.
#[derive(PartialEq)]
pub(super) struct Layout(Vec<(u32, u32, String)>);

impl Layout {
    pub fn read(node: &mut Node<'_>) -> Result<Layout, Stop> {
        let info = text(&node.ask("CLUSTER INFO", [])?);
        // With `cluster-require-full-coverage no` the state is ok while a master is down. The
        // connection to that one fails then.
        if !info.contains("cluster_state:ok") {
            return Err(node.refusal("its cluster is down: CLUSTER INFO does not say ok"));
        }
        let rows = node.ask("CLUSTER SLOTS", [])?;
        let ranges = slot_ranges(&node.address, elements(&rows)).unwrap_or_default();
        match ranges.is_empty() || ranges.iter().any(|(.., master)| master.starts_with("?:")) {
            true => Err(node.refusal("CLUSTER SLOTS does not name the masters' addresses")),
            false => Ok(Layout(ranges)),
        }
    }

    pub fn masters(&self) -> BTreeSet<&str> {
        self.0.iter().map(|(.., master)| master.as_str()).collect()
    }

    /// Checks that the layout is still this one, and that no slot is on its way.
    pub fn check(&self, login: &Login) -> Result<(), Stop> {
        for master in self.masters() {
            let mut node = Node::connect(login, master)?;
            // Only a master's own line shows such slots: [93->-NODE], [77-<-NODE].
            let nodes = text(&node.ask("CLUSTER NODES", [])?);
            if nodes.contains("->-") || nodes.contains("-<-") {
                return Err(node.refusal(&format!("a slot is migrating; {RESHARDING}")));
            }
        }
        let mut first = Node::connect(login, &login.address)?;
        match Layout::read(&mut first)? == *self {
            true => Ok(()),
            false => Err(first.refusal(&format!("its cluster has changed; {RESHARDING}"))),
        }
    }
}

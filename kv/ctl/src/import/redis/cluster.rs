//! Which master of a Redis Cluster has which slots.

use super::super::queue::Stop;
use super::login::Login;
use super::node::{Node, RESHARDING};
use redis::{ConnectionAddr, FromRedisValue, Value, cmd};
use std::collections::BTreeSet;

/// Host and port. The host is empty for the one that was asked.
type Endpoint = (String, u16);

pub(super) struct Layout {
    /// The node that the user has named. The others are reached in the same way.
    first: ConnectionAddr,
    /// First slot, last slot, master.
    ranges: BTreeSet<(u16, u16, Endpoint)>,
}

impl Layout {
    pub fn read(node: &mut Node<'_>) -> Result<Layout, Stop> {
        let info: String = node.ask(cmd("CLUSTER").arg("INFO"))?;
        // With `cluster-require-full-coverage no` the state is ok while a master is down. The
        // connection to that one fails then.
        if !info.contains("cluster_state:ok") {
            return Err(node.refusal("its cluster is down: CLUSTER INFO does not say ok"));
        }
        let rows: Vec<Vec<Value>> = node.ask(cmd("CLUSTER").arg("SLOTS"))?;
        let ranges: Option<BTreeSet<_>> = rows.iter().map(|row| range(row)).collect();
        match ranges.filter(|ranges| !ranges.is_empty()) {
            None => Err(node.refusal("CLUSTER SLOTS does not name the masters' addresses")),
            Some(ranges) => Ok(Layout {
                first: node.address.clone(),
                ranges,
            }),
        }
    }

    pub fn masters(&self) -> Vec<ConnectionAddr> {
        let masters: BTreeSet<&Endpoint> = self.ranges.iter().map(|(.., master)| master).collect();
        let address = |(host, port): &Endpoint| {
            let mut address = self.first.clone();
            match &mut address {
                ConnectionAddr::Tcp(at_host, at_port)
                | ConnectionAddr::TcpTls {
                    host: at_host,
                    port: at_port,
                    ..
                } => {
                    if !host.is_empty() {
                        at_host.clone_from(host);
                    }
                    *at_port = *port;
                }
                _ => address = ConnectionAddr::Tcp(host.clone(), *port),
            }
            address
        };
        masters.into_iter().map(address).collect()
    }

    /// Checks that the layout is still this one, and that no slot is on its way.
    pub fn check(&self, login: &Login) -> Result<(), Stop> {
        for master in self.masters() {
            let mut node = Node::connect(login, master)?;
            // Only a master's own line shows such slots: [93->-NODE], [77-<-NODE].
            let nodes: String = node.ask(cmd("CLUSTER").arg("NODES"))?;
            if nodes.contains("->-") || nodes.contains("-<-") {
                return Err(node.refusal(&format!("a slot is migrating; {RESHARDING}")));
            }
        }
        let mut first = Node::connect(login, self.first.clone())?;
        match Layout::read(&mut first)?.ranges == self.ranges {
            true => Ok(()),
            false => Err(first.refusal(&format!("its cluster has changed; {RESHARDING}"))),
        }
    }
}

fn range(row: &[Value]) -> Option<(u16, u16, Endpoint)> {
    let [first, last, Value::Array(master), ..] = row else {
        return None;
    };
    let number = |value: &Value| u16::from_redis_value_ref(value).ok();
    let host = Option::<String>::from_redis_value_ref(master.first()?).ok()?;
    let host = Some(host.unwrap_or_default()).filter(|host| host != "?")?;
    Some((
        number(first)?,
        number(last)?,
        (host, number(master.get(1)?)?),
    ))
}

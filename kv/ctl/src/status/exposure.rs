//! The servers that let in plain text or are sick, of which `status` warns.

use ctrler::report::Report;
use kv_admin::diagnosis::{PlainText, plain_text};
use kv_admin::survey::Server;
use std::collections::BTreeMap;

/// Whether a server uses TLS: "off", "prefer" or "require".
pub(super) fn mode(report: &Report) -> &'static str {
    match report.tls {
        None => "off",
        Some(tls) if tls.required => "require",
        Some(_) => "prefer",
    }
}

/// A line for the members that have the same fault. `members`: each with its number.
pub(super) fn lines(members: &[(u64, &Server)]) -> Vec<String> {
    let mut alike: BTreeMap<PlainText, Vec<String>> = BTreeMap::new();
    for (node, server) in members {
        if let Some(how) = server.report().and_then(plain_text) {
            alike.entry(how).or_default().push(node.to_string());
        }
    }
    let line = |(how, nodes): (PlainText, Vec<String>)| {
        let several = usize::from(nodes.len() > 1);
        let (noun, verb) = (["node", "nodes"][several], how.verbs()[several]);
        format!(
            "warning: {noun} {} {verb}; see `kvctl doctor`",
            nodes.join(", ")
        )
    };
    let sick = members.iter().filter_map(|(node, server)| {
        let what = server.health()?.ailment?.predicate();
        Some(format!(
            "warning: the disk of node {node} {what}; see `kvctl doctor`"
        ))
    });
    sick.chain(alike.into_iter().map(line)).collect()
}

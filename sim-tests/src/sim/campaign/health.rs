//! Which servers are well, and how each of them is.

use super::machines::Machines;
use super::network;
use crate::campaign::plan::SPARES;
use ctrler_client::config::GroupId;

/// The kv servers that are well: group and node.
pub(super) fn well(machines: &Machines) -> Vec<(GroupId, u64)> {
    let well = machines
        .all()
        .into_iter()
        .filter(|key| machines.serves(*key));
    let servers = well.map(|key| machines.site(key));
    servers.filter(|(group, _)| *group > 0).collect()
}

/// The state of every server, to show in a message that those needed are up and hear each other.
pub(super) async fn health(machines: &Machines) -> String {
    let cluster = &machines.cluster;
    let mut lines = Vec::new();
    for key in machines.all() {
        let (group, node) = machines.site(key);
        // A spare may be a controller or a kv server, and neither knows the other's question.
        let (status, otherwise) = match group {
            SPARES => (None, "a spare"),
            _ => (cluster.replica(group, node).await, "no answer"),
        };
        let up = cluster.nodes.is_up(key);
        let (spoiled, well) = (machines.spoiled().contains(&key), machines.is_well(key));
        let shown = status.map_or(otherwise.to_owned(), |s| {
            format!(
                "{:?} term {} leader {} last {} commit {} applied {} {}",
                s.role,
                s.term,
                s.leader.map_or("none".into(), |leader| leader.to_string()),
                s.last,
                s.commit,
                s.applied,
                s.not_voting.unwrap_or_default()
            )
        });
        let name = cluster.nodes.name(key);
        let disk = cluster.nodes.disk(key);
        let space = match disk.options().capacity {
            u64::MAX => String::new(),
            capacity => format!(
                "; {} of {capacity} bytes used by {:?}",
                disk.used(),
                disk.files()
            ),
        };
        lines.push(format!(
            "  {name}: up {up}, well {well}, damaged {spoiled}: {shown}{space}"
        ));
    }
    lines.push(format!(
        "  no frames are lost or late; cuts: {:?}",
        network::cuts()
    ));
    lines.join("\n")
}

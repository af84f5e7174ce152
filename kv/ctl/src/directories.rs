//! Checks the directories of all servers of `kvctl up` before one of them is changed. After a
//! refusal, the build that wrote them still starts.

use crate::plan::Plan;
use ctrler::machine::{self as controller, CommandV1, Controller};
use kv_machine::KvMachine;
use kv_machine::command::Command;
use kv_redis::level::NEWEST;
use raft::replica::{Options, rehearse};
use raft::store::StoreError;
use std::path::Path;
use world::Boxed;
use world::codec::decode;

/// Fails with a line for each directory under `data` that its server would refuse: it is in use, of
/// another member or cluster, or has a format or a level that this build does not read. Damage is
/// left to the server, whose group may do without it. Writes nothing.
pub fn check_directories<'a>(plan: &'a Plan, data: &'a Path) -> Boxed<'a, Result<(), Vec<String>>> {
    Box::pin(rehearse_all(plan, data))
}

async fn rehearse_all(plan: &Plan, data: &Path) -> Result<(), Vec<String>> {
    let mut servers = plan.servers();
    // The plan does not say what has become of a spare.
    servers.retain(|server| server.node > 0);
    let mut refusals = Vec::new();
    let mut first: Option<(u128, &str)> = None;
    for server in &servers {
        let members = servers.iter().filter(|other| other.group == server.group);
        let peers = members.map(|member| (member.node, member.address.clone()));
        let options = Options::new(server.group, server.node, peers.collect());
        let (name, directory) = (server.name.as_str(), data.join(&server.name));
        let found = match server.group {
            0 => rehearse(&options, &directory, Controller::default(), of_controller).await,
            group => {
                let machine = KvMachine::new(group, Default::default());
                rehearse(&options, &directory, machine, of_group).await
            }
        };
        match found.map(|identity| identity?.cluster) {
            Err(error) => refusals.push(format!("{name}: {error}")),
            Ok(None) => {}
            Ok(Some(cluster)) => match *first.get_or_insert((cluster, name)) {
                (expected, other) if expected != cluster => refusals.push(format!(
                    "{name}: it belongs to cluster {cluster:032x}, and {other} to {expected:032x}"
                )),
                _ => {}
            },
        }
    }
    match refusals.is_empty() {
        true => Ok(()),
        false => Err(refusals),
    }
}

/// Refuses a command that sets a level above this build's.
fn of_controller(command: &[u8]) -> Result<(), StoreError> {
    match decode(command) {
        Some(controller::Command::V1(
            CommandV1::Level(level) | CommandV1::BootstrapAt(_, level),
        )) => StoreError::check_level(level, 0..=NEWEST),
        _ => Ok(()),
    }
}

/// The same in the log of a group.
fn of_group(command: &[u8]) -> Result<(), StoreError> {
    match Command::from_bytes(command) {
        Some(Command::Level { level }) => StoreError::check_level(level, 0..=NEWEST),
        _ => Ok(()),
    }
}

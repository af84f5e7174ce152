//! `recover`: continues a group that has lost its majority, from the directory of one member.

use super::args::Json;
use super::{Failure, Io};
use clap::Args;
use raft::identity::FILE;
use raft::replica::unsafe_recovery::{self, Survivor};
use serde_json::json;
use std::path::PathBuf;
use world::disk::Disk;

/// The flags of `recover`.
#[derive(Args, Clone, Debug)]
pub struct Recover {
    /// Data directory of the member; no server may use it
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Only print what the member has, to compare it with others that are left
    #[arg(long)]
    pub dry_run: bool,
    /// Accept that what only the lost members had is lost, and continue without them
    #[arg(long = "unsafe", required_unless_present = "dry_run")]
    pub accepts_loss: bool,
    /// The group had continued already, from a member that is lost as well: the era that the log of
    /// this server names
    #[arg(
        long,
        value_name = "ERA",
        default_value_t = 0,
        hide_default_value = true
    )]
    pub after_era: u64,
    /// The output format.
    #[command(flatten)]
    pub json: Json,
}

/// Makes a stopped member the only one of its group, or says what it has.
pub async fn recover(flags: &Recover, io: &mut Io<'_>) -> Result<(), Failure> {
    let dir = flags.data.display();
    if !flags.data.join(FILE).is_file() {
        return Err(Failure::no(format!(
            "{dir} has no file {FILE}: expected the data directory of one server"
        )));
    }
    let disk = Disk::real(&flags.data)?;
    let opened = match flags.dry_run {
        true => unsafe_recovery::examine(&disk).await,
        false => unsafe_recovery::recover(&disk, flags.after_era).await,
    };
    let survivor = opened.map_err(|error| Failure::no(error.to_string()))?;
    if flags.json.json {
        return Ok(io.json(&as_json(&survivor))?);
    }
    io.done(describe(&survivor));
    let Survivor { group, node, .. } = survivor;
    if flags.dry_run {
        io.note("Of several members that are left, continue from the one with the highest last entry: the term \
                 counts first, then the index.");
    } else {
        io.done(format_args!(
            "node {node} is the only member of group {group} now"
        ));
        io.note(format_args!(
            "Start it with the flags it always had. Empty the directories of all others, start them, and admit \
             them: kvctl member add {group} HOST:PORT"
        ));
    }
    Ok(())
}

fn describe(survivor: &Survivor) -> String {
    let members = survivor.membership.members();
    let members: Vec<String> = members.iter().map(u64::to_string).collect();
    let damage = match survivor.is_damaged {
        true => "; its disk has lost entries that it had acknowledged",
        false => "",
    };
    format!(
        "node {} of group {}: last entry of term {} at index {}, committed at least through {}{damage}; \
         members {}",
        survivor.node,
        survivor.group,
        survivor.last_term,
        survivor.last_index,
        survivor.commit,
        members.join(", ")
    )
}

fn as_json(survivor: &Survivor) -> serde_json::Value {
    json!({
        "group": survivor.group,
        "node": survivor.node,
        "last_term": survivor.last_term,
        "last_index": survivor.last_index,
        "commit": survivor.commit,
        "damaged": survivor.is_damaged,
        "members": survivor.membership.members(),
    })
}

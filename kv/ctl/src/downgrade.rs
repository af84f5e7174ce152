//! `downgrade`: writes the state of a stopped server in the format that 0.2.0 reads.

use super::{Failure, Io};
use clap::Args;
use ctrler::machine::Controller;
use kv_machine::KvMachine;
use raft::Machine;
use raft::identity::{self, FILE};
use raft::store::{self, Rows, StoreError};
use std::path::PathBuf;
use world::disk::Disk;

/// The highest feature level that 0.2.0 reads.
const PREVIOUS_LEVEL: u32 = 2;

/// The flags of `downgrade`.
#[derive(Args, Clone, Debug)]
pub struct Downgrade {
    /// Data directory of the server; it must be stopped
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
}

/// Converts the directory of one server.
pub fn downgrade(flags: &Downgrade, io: &mut Io<'_>) -> Result<(), Failure> {
    let dir = flags.data.display();
    if !flags.data.join(FILE).is_file() {
        return Err(Failure::no(format!(
            "{dir} has no file {FILE}: expected the data directory of one server"
        )));
    }
    let disk = Disk::real(&flags.data)?;
    let in_use = |error| Failure::no(format!("{dir} is in use: stop its server first ({error})"));
    let _lock = disk.lock().map_err(in_use)?;
    let identity = identity::read(&disk).map_err(|error| Failure::no(error.to_string()))?;
    if identity.first_release {
        return Err(Failure::no(format!(
            "{dir} is of a cluster that 0.1.0 began, and that cannot go back"
        )));
    }
    let converted = store::downgrade(&disk, |rows| match identity.group {
        0 => check(Controller::default(), rows),
        group => check(KvMachine::new(group, Default::default()), rows),
    });
    match converted {
        Ok(true) => io.done(format_args!("0.2.0 can start on {dir} now")),
        Ok(false) => io.done(format_args!("{dir} has the format of 0.2.0 already")),
        Err(StoreError::Newer { level, .. }) => {
            let advice = match level {
                3 => "0.3.0 starts on it without a conversion",
                4 => "0.4.0 starts on it without a conversion",
                5 => "0.5.0 starts on it without a conversion",
                _ => "there is no way back after `kvctl upgrade finish`",
            };
            return Err(Failure::no(format!(
                "{dir} is at feature level {level}, which 0.2.0 does not read: {advice}"
            )));
        }
        Err(error) => return Err(Failure::no(format!("{error}; the state is unchanged"))),
    }
    Ok(())
}

/// Refuses a state that 0.2.0 could not use in any format.
fn check(mut machine: impl Machine, rows: &Rows) -> Result<(), StoreError> {
    machine.load(rows)?;
    StoreError::check_level(machine.feature_level(), 0..=PREVIOUS_LEVEL)
}

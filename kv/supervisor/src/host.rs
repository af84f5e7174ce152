//! What a supervisor needs of the machine on which it runs.

use crate::address::{Address, Program};
use std::collections::BTreeMap;
use tokio::sync::oneshot;
use world::Boxed;
use world::disk::Disk;

/// Runs the servers of one machine, and keeps their directories.
pub trait Host: Send + Sync + 'static {
    /// Runs a server, and starts it again whenever it ends. When the sender of `stop` is dropped,
    /// the server stops cleanly, and then the future resolves. An error means that the server can
    /// never run with these settings.
    fn run(
        &self,
        server: Server,
        stop: oneshot::Receiver<()>,
    ) -> Boxed<'static, Result<(), String>>;

    /// The directory of a server, for reading. It need not exist.
    fn disk(&self, program: Program) -> Disk;

    /// Moves the directory of a stopped server out of the way, durably, so that the server's next
    /// start finds none.
    fn set_aside(&self, program: Program) -> Result<(), String>;

    /// Whether any directory is set aside.
    fn has_set_aside(&self) -> bool;

    /// Deletes all directories that are set aside.
    fn delete_set_aside(&self) -> Result<(), String>;

    /// Takes in a change of the machine's status. A server starts only after the host has taken in
    /// the machine's address.
    fn publish(&self, status: &Status) -> Result<(), String>;
}

/// The settings that a supervisor chooses for one of its servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// Which of the two it is.
    pub program: Program,
    /// The address of its machine.
    pub address: Address,
    /// How it comes to its group.
    pub role: Role,
    /// The addresses of the controllers, "host:port".
    pub controllers: Vec<String>,
}

/// How a server comes to its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// It is an initial member of the controllers or of group 1, as with `--id` and `--peers`.
    Initial {
        /// Its number.
        id: u64,
        /// All initial members, by their numbers.
        peers: BTreeMap<u64, String>,
    },
    /// It has its group from the autopilot, or waits for one, as with `--spare`.
    Spare,
}

/// What a supervisor has to say to the other programs on its machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The machine's address, once it is known.
    pub address: Option<Address>,
    /// The addresses of the controllers, "host:port".
    pub controllers: Vec<String>,
    /// For whom the machine waits, and why.
    pub waiting: Option<String>,
    /// The machine belongs to a cluster that serves clients.
    pub is_open: bool,
}

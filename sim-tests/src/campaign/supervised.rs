//! The parts of a plan whose machines run `holdfast start`. Machines are numbered from 1.

use super::target::Down;
use serde::{Deserialize, Serialize};

/// The machines that `--join` names: 1 to this number.
pub const LISTED: usize = 3;

/// The machines of a supervised plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Supervised {
    /// Machine 1 runs without `--join` from the beginning until its [`Step::Start`].
    pub begins_alone: bool,
    /// The machines that follow the listed ones.
    pub later: Vec<Naming>,
    /// The autopilot's `--replace-after` (s).
    pub replace_after_s: u64,
}

/// How a machine comes to its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Naming {
    /// Its host name leads to it.
    HostName,
    /// Its host name is unknown to the others, so they tell it its IP address.
    Ip,
    /// It is given its name with `--address`.
    Flag,
}

/// What happens to supervised machines. A step that would exceed what the product promises at that
/// moment is left out, and has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// A machine is started with the common list. One that runs alone is restarted.
    Start(usize),
    /// A machine goes down, and comes back when the event ends.
    Restart(usize, Down),
    /// A machine loses its power, and comes back with an empty data directory.
    Wipe(usize),
    /// A machine loses its power, and comes back with another IP address.
    NewIp(usize),
    /// A copy of a running machine's data directory is started on a further machine.
    Clone(usize),
    /// A machine loses its power for good.
    Dies(usize),
    /// An operator drains a machine, and turns it off for good when that is done.
    Drain(usize),
    /// An operator asks for a second group.
    AddGroup,
    /// The machines fall into two sides. Machine n + 1 is on the second when bit n is set.
    Partition(u64),
}

impl Supervised {
    /// The number of machines.
    pub fn machines(&self) -> usize {
        LISTED + self.later.len()
    }
}

impl Step {
    /// Its family among [those of all faults](super::fault::FAMILIES).
    pub fn family(self) -> &'static str {
        match self {
            Step::Start(_) | Step::Restart(..) | Step::Dies(_) => "process",
            Step::Wipe(_) | Step::Clone(_) => "damage",
            Step::NewIp(_) | Step::Drain(_) | Step::AddGroup => "members",
            Step::Partition(_) => "partition",
        }
    }

    /// The machine that it concerns, if that is one.
    pub fn machine(self) -> Option<usize> {
        match self {
            Step::Start(machine)
            | Step::Restart(machine, _)
            | Step::Wipe(machine)
            | Step::NewIp(machine)
            | Step::Clone(machine)
            | Step::Dies(machine)
            | Step::Drain(machine) => Some(machine),
            Step::AddGroup | Step::Partition(_) => None,
        }
    }
}

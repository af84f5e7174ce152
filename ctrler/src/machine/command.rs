//! The commands in the controllers' log.

use super::Update;
use super::users::{PATCH_LEVEL, USERS_LEVEL};
use crate::access::secret::{self, ClusterSecret};
use crate::{cancel, leases};
use bytes::Bytes;
use ctrler_client::api::Change;
use ctrler_client::leases::Leases;
use ctrler_client::users::Users;
use ctrler_client::users::patch::Patch;
use raft::session::Seq;
use serde::{Deserialize, Serialize};
use world::codec::encode;

/// A command in the log. Its first byte is the version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Version 1.
    V1(CommandV1),
}

/// A command of version 1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandV1 {
    /// Bootstraps the cluster with its id and number of shards. Only the first one has an effect.
    Bootstrap(ClusterInfo),
    /// Opens a session.
    Open,
    /// Closes a session.
    Close(u64),
    /// Makes a change, exactly once.
    Write(Seq, Change),
    /// Raises the feature level: every controller can read commands and rows of this level. A
    /// controller whose build does not know the level stops here, and refuses to start with a state
    /// of that level.
    Level(u32),
    /// Like [`CommandV1::Bootstrap`], and the cluster begins at this level. The first two
    /// releases do not read it.
    BootstrapAt(ClusterInfo, u32),
    /// Replaces the users, if they are still those of the change `after`. The reply is a
    /// [`wire::Response`](ctrler_client::users::wire::Response). The first two releases do not
    /// read it.
    Users {
        /// The change whose table the new one was made from.
        after: u128,
        /// The new table.
        users: Users,
    },
    /// Replaces the state of the autopilot. The reply is a `Result<bool, String>`; `false`: another
    /// update has come between. Level 4.
    Autopilot(Box<Update>),
    /// A step in the cancellation of moves. The reply is a `Result<bool, String>`. Level 4.
    Cancel(cancel::Step),
    /// Like [`CommandV1::Users`], with the users that differ. Level 5.
    PatchUsers(Patch),
    /// Removes cancelled moves that nobody needs any more. The reply is a `Result<bool, String>`.
    /// Level 5.
    ForgetCancels(Vec<cancel::Move>),
    /// Gives the cluster its secret, or says that all members have it. The reply is a
    /// `Result<bool, String>`. Level 6.
    Secret(ClusterSecret),
    /// Replaces the setting for leases by its next version. The reply is a `Result<bool, String>`.
    /// Level 6.
    Leases(Leases),
}

impl CommandV1 {
    /// The feature level to which the command belongs.
    pub(super) fn level(&self) -> u32 {
        match self {
            CommandV1::Write(_, Change::Addresses { .. }) => 2,
            CommandV1::Users { .. } => USERS_LEVEL,
            CommandV1::Autopilot(_) | CommandV1::Cancel(_) => 4,
            CommandV1::PatchUsers(_) => PATCH_LEVEL,
            CommandV1::ForgetCancels(_) => cancel::FORGET_LEVEL,
            CommandV1::Secret(_) => secret::LEVEL,
            CommandV1::Leases(_) => leases::LEVEL,
            _ => 1,
        }
    }
}

impl Command {
    /// Encodes a command for the log.
    pub fn encode(command: CommandV1) -> Bytes {
        encode(&Command::V1(command))
    }
}

/// The properties of a cluster that never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterInfo {
    /// The random id of the cluster.
    pub cluster: u128,
    /// The number of shards.
    pub shards: u32,
}

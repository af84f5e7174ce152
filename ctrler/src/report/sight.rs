//! All that the autopilot needs of a server, in one answer. Spares give it too.

use super::{CHANNEL, Request, Response};
use ctrler_client::config::{ConfigNum, GroupId, ShardId};
use ctrler_client::report::Rate;
use ctrler_planner::{DiskId, Server};
use raft::replica::Options;
use raft::{Machine, Replica};
use raft_api::{Health, Members};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use world::net::Link;

/// A snapshot counts as under way for this long after its receiver has answered.
const SENDING: Duration = Duration::from_secs(10);

/// Who a server is, and how it sees its group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sight {
    /// Where it runs.
    pub server: Server,
    /// Its release, and the highest feature level that it reads.
    pub build: (String, u32),
    /// It runs the program of the controllers.
    pub is_controller: bool,
    /// `None`: it is a spare.
    pub group: Option<GroupId>,
    /// Its directory has never been that of a member.
    pub is_empty: bool,
    /// Nothing of its own keeps it from voting, and it is not sick.
    pub is_sound: bool,
    /// It sends a snapshot, or holds for a backup.
    pub is_busy: bool,
    /// If it leads: its term, and its members.
    pub leads: Option<(u64, Members)>,
    /// The era of its group.
    pub era: u64,
    /// Only a member of a replica group has one.
    pub store: Option<Store>,
    /// How its disk is. It has a request of its own: released builds read no longer sight.
    #[serde(skip)]
    pub health: Option<Health>,
}

/// What a member knows of its shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Store {
    /// The bootstrap id of its group.
    pub uid: Option<u128>,
    /// The configuration that it is in.
    pub config: ConfigNum,
    /// The bytes of rows that its group may have.
    pub quota: Option<u64>,
    /// If it leads: the bytes of the rows of each shard.
    pub bytes: BTreeMap<ShardId, u64>,
    /// What it has lately done in each.
    pub rates: BTreeMap<ShardId, Rate>,
}

impl Sight {
    /// The sight of a spare whose file system has this size.
    pub(crate) fn of_spare(
        options: &Options,
        size: Option<u64>,
        id: DiskId,
        address: &str,
        is_controller: bool,
    ) -> Sight {
        let host = || address.rsplit_once(':').map_or(address, |(host, _)| host);
        let server = Server {
            disk: id,
            address: address.to_owned(),
            zone: options.zone.clone(),
            machine: options.machine.clone().unwrap_or_else(|| host().to_owned()),
            capacity: size.unwrap_or(u64::MAX),
        };
        Sight {
            server,
            build: (env!("CARGO_PKG_VERSION").to_owned(), options.level),
            is_controller,
            group: None,
            is_empty: true,
            is_sound: true,
            is_busy: false,
            leads: None,
            era: 0,
            store: None,
            health: None,
        }
    }

    /// The sight of a member, without its store. It does not wait for the disk, which may hang.
    pub fn of<M: Machine>(replica: &Replica<M>) -> Sight {
        let own = replica.identity();
        let sight = Sight::of_spare(
            replica.setup().0,
            replica.disk_size(),
            own.disk,
            replica.own_address(),
            own.group == 0,
        );
        let health = replica.health();
        let (status, heard) = (replica.status(), replica.snapshot_heard());
        Sight {
            group: Some(own.group),
            is_empty: !own.bootstrapped,
            is_sound: status.not_voting.is_none()
                && !replica.is_catching_up()
                && health.ailment.is_none(),
            is_busy: heard.is_some_and(|then| then.elapsed() < SENDING),
            leads: (replica.is_leader()).then(|| (status.term, replica.members())),
            era: replica.era(),
            health: Some(health),
            ..sight
        }
    }

    /// Asks a server. `None`: it does not answer, or is of a release that has none.
    pub async fn ask(link: &Link, deadline: Duration) -> Option<Sight> {
        let call = async |request: Request| {
            let reply = link.call(CHANNEL, request.to_bytes(), deadline).await;
            Response::from_bytes(&reply.ok()?)
        };
        let (sight, health) = tokio::join!(call(Request::Sight), call(Request::Health));
        let health = match health {
            Some(Response::Health(health)) => Some(*health),
            _ => None,
        };
        match sight? {
            Response::Sight(sight) => Some(Sight { health, ..*sight }),
            _ => None,
        }
    }
}

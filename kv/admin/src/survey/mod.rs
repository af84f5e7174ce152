//! The state of a whole cluster, as its servers tell it in one round of requests. `kvctl status`,
//! `kvctl doctor` and the page show a [`Survey`], and [`diagnosis`](crate::diagnosis) judges it.

mod activity;
mod ask;
mod indexes;
mod keys;
#[doc(hidden)]
pub mod made_up;
mod moves;
mod surveyor;

pub use activity::Timeline;
pub use indexes::Index;
pub use keys::{Keys, Load};
pub use moves::{Move, Phase};
pub use surveyor::Surveyor;

use ctrler::autopilot::{Mode, Overview};
use ctrler::report::{Ailment, Archive, Backups, Health, Overload, Report, Sight};
use ctrler_client::config::{Config, ConfigNum, GroupId, Record, ShardId};
use ctrler_client::level::Build;
use kv_client::api::ShardStatus;
use kv_machine::level_1::LEVEL_1;
use raft_api::{Member, MemberKind, ReplicaStatus};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// The answers of all servers.
#[derive(Clone, Debug)]
pub struct Survey {
    /// When it began, in milliseconds since 1970 by the surveyor's clock.
    pub unix_ms: i64,
    /// The newest configuration that the surveyor has read, now or before.
    pub config: Option<Config>,
    /// Why it could not read one now.
    pub config_error: Option<String>,
    /// What the controllers last said of the groups that may not be shut down.
    pub records: BTreeMap<GroupId, Record>,
    /// The feature level of the cluster, if the controllers say it.
    pub level: Option<u32>,
    /// The controllers, then the groups that have joined and may not be shut down.
    pub groups: Vec<Group>,
    /// The shards that are not where the newest configuration has them, or not only there.
    pub moves: Vec<Move>,
    /// For how long the surveyor has seen none of them advance.
    pub moves_still: Duration,
    /// What the autopilot does. `None`: the controllers do not say.
    pub autopilot: Option<Overview>,
    /// Whether leader leases are on. `None`: the controllers do not say.
    pub leases: Option<bool>,
}

/// A replica group; 0 is that of the controllers.
#[derive(Clone, Debug)]
pub struct Group {
    /// Its number; 0 for the controllers.
    pub id: GroupId,
    /// It has left the cluster, and still holds data.
    pub left: bool,
    /// Its members, learners included.
    pub servers: Vec<Server>,
    /// Its leader has named the members. Otherwise there may be more.
    pub is_complete: bool,
}

/// A member of a group.
#[derive(Clone, Debug)]
pub struct Server {
    /// Where it was asked.
    pub address: String,
    /// What its group knows of it. `None`: no member has said who the members are.
    pub member: Option<Member>,
    /// What it says, or why it says nothing.
    pub answer: Result<Answer, String>,
}

/// What a server says of itself.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The state of its replica.
    pub status: ReplicaStatus,
    /// The id of its data directory, unless its connection has ended at once.
    pub disk: Option<u128>,
    /// A controller has none.
    pub shards: Vec<ShardStatus>,
    /// The configuration that its group is in; 0 for a controller.
    pub config: ConfigNum,
    /// Bytes of handed-off shards that are not deleted yet.
    pub sweeping: u64,
    /// Its port for clients of Redis Cluster, "host:port".
    pub redis: Option<String>,
    /// Its port for any client of Redis.
    pub redis_proxy: Option<String>,
    /// Its release and levels, if it says them.
    pub build: Option<Build>,
    /// `None`: it came too late.
    pub report: Option<Report>,
    /// The least and the most milliseconds by which its clock is ahead of the surveyor's.
    pub clock: Option<(i64, i64)>,
}

impl Survey {
    /// All servers with their groups.
    pub fn servers(&self) -> impl Iterator<Item = (&Group, &Server)> {
        let groups = self.groups.iter();
        groups.flat_map(|group| group.servers.iter().map(move |server| (group, server)))
    }

    /// The group with this number.
    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.groups.iter().find(|group| group.id == id)
    }

    /// Whether no other machine can reach any server, as with `kvctl up`.
    pub fn is_local(&self) -> bool {
        self.servers().all(|(_, server)| match server.report() {
            Some(report) => report.exposed.is_empty(),
            None => is_loopback(server.host()),
        })
    }

    /// Whether the controllers say that the machines run `holdfast start --join`.
    pub fn is_supervised(&self) -> bool {
        self.autopilot.as_ref().is_some_and(|it| it.is_supervised)
    }

    /// Whether the controllers say that the autopilot is on.
    pub fn is_piloted(&self) -> bool {
        (self.autopilot.as_ref()).is_some_and(|it| it.settings.mode == Mode::On)
    }

    /// What the groups know of backups. `None`: none says.
    pub fn backups(&self) -> Option<Backups> {
        let speakers = self.groups.iter().filter_map(Group::speaker);
        let known = speakers.filter_map(|said| said.report.as_ref()?.backups);
        known.reduce(|one, other| Backups {
            last: one.last.max(other.last),
            restoring: one.restoring || other.restoring,
        })
    }

    /// What the groups know of the archive. `None`: the cluster is not archived.
    pub fn archive(&self) -> Option<Archive> {
        let speakers = self.groups.iter().filter_map(Group::speaker);
        let known = speakers.filter_map(|said| said.report.as_ref()?.archive);
        // A group that has just joined does not know the newest cut yet.
        let latest = known.clone().max().filter(|archive| archive.is_on)?;
        let own = known.filter(|archive| archive.stamp.0 == latest.stamp.0);
        let newest = own.filter_map(|archive| archive.newest).max();
        Some(Archive { newest, ..latest })
    }

    /// The time since a moment, which is in milliseconds since 1970.
    pub fn age(&self, unix_ms: u64) -> Duration {
        Duration::from_millis((self.unix_ms as u64).saturating_sub(unix_ms))
    }

    /// The shards that no group serves, by reason.
    pub fn not_served(&self) -> BTreeMap<String, Vec<ShardId>> {
        let Some(config) = &self.config else {
            return BTreeMap::new();
        };
        let groups = || self.groups.iter().filter(|group| group.id > 0);
        let shards = groups().filter_map(|g| Some((g.id, &g.leader()?.said()?.shards[..])));
        let converting = groups().filter(|g| g.converts()).map(|g| g.id);
        crate::served::not_served(config, &shards.collect(), &converting.collect())
    }
}

impl Group {
    /// The member that says it leads, in the highest term.
    pub fn leader(&self) -> Option<&Server> {
        let leaders = self.servers.iter().filter(|server| server.leads());
        leaders.max_by_key(|server| server.said().map(|said| said.status.term))
    }

    /// What stands for the group: the answer of its leader, else of the member that has applied
    /// most.
    pub fn speaker(&self) -> Option<&Answer> {
        let answers = self.servers.iter().filter_map(Server::said);
        let leader = self.leader().and_then(Server::said);
        leader.or(answers.max_by_key(|said| said.status.applied))
    }

    /// What is wrong with the disk of a member, by its own word or its leader's.
    pub fn ailment_of(&self, server: &Server) -> Option<Ailment> {
        let led = || {
            self.leader()?
                .health()?
                .others
                .get(&server.node()?)
                .copied()
        };
        server.health().and_then(|own| own.ailment).or_else(led)
    }

    /// Whether its leader is converting rows of level 1.
    pub fn converts(&self) -> bool {
        let build = self.leader().and_then(Server::build);
        self.id > 0 && build.is_some_and(|build| build.level == Some(LEVEL_1))
    }

    /// The members that have a vote by the group's account.
    pub fn voters(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|server| !server.is_learner())
    }

    /// "group 2", "the controllers".
    pub fn name(&self) -> String {
        match self.id {
            0 => "the controllers".to_owned(),
            id => format!("group {id}"),
        }
    }

    /// "node 3 of group 2 (10.0.0.3:7021)", "controller 1 (10.0.0.1:7000)".
    pub fn name_of(&self, server: &Server) -> String {
        let name = match (self.id, server.node()) {
            (0, Some(node)) => format!("controller {node}"),
            (0, None) => "a controller".to_owned(),
            (id, Some(node)) => format!("node {node} of group {id}"),
            (id, None) => format!("a member of group {id}"),
        };
        format!("{name} ({})", server.address)
    }
}

impl Server {
    /// Its answer, if it has given one.
    pub fn said(&self) -> Option<&Answer> {
        self.answer.as_ref().ok()
    }

    /// The report in its answer.
    pub fn report(&self) -> Option<&Report> {
        self.said()?.report.as_ref()
    }

    /// Where it runs, and the load of its shards.
    pub fn sight(&self) -> Option<&Sight> {
        self.report()?.sight.as_deref()
    }

    /// The work that it refuses, and the memory that it has charged. Release 0.5.0 does not tell.
    pub fn overload(&self) -> Option<&Overload> {
        self.report()?.overload.as_ref()
    }

    /// How its disk is.
    pub fn health(&self) -> Option<&Health> {
        self.sight()?.health.as_ref()
    }

    /// The build in its answer.
    pub fn build(&self) -> Option<&Build> {
        self.said()?.build.as_ref()
    }

    /// Its number in its group, if that is known.
    pub fn node(&self) -> Option<u64> {
        let own = self.said().map(|said| said.status.node);
        self.member.as_ref().map(|member| member.node).or(own)
    }

    /// Its address without the port.
    pub fn host(&self) -> &str {
        let address = self.address.as_str();
        address.rsplit_once(':').map_or(address, |(host, _)| host)
    }

    pub(crate) fn leads(&self) -> bool {
        let status = self.said().map(|said| &said.status);
        status.is_some_and(|status| status.leader == Some(status.node))
    }

    /// Whether it is a member without a vote.
    pub fn is_learner(&self) -> bool {
        let kind = self.member.as_ref().map(|member| member.kind);
        matches!(kind, Some(MemberKind::Learner(_)))
    }

    /// Whether it answers and gives its vote.
    pub fn votes(&self) -> bool {
        !self.is_learner() && self.said().is_some_and(|s| s.status.not_voting.is_none())
    }

    /// The entries that it lacks by its leader's account, or has not applied by its own. Each
    /// number is from one server, so writes during the survey do not distort it.
    pub fn lag(&self) -> Option<u64> {
        let lacks = self.member.as_ref().and_then(|member| member.behind);
        let status = self.said().map(|said| &said.status);
        lacks.max(status.map(|status| status.commit.saturating_sub(status.applied)))
    }
}

fn is_loopback(host: &str) -> bool {
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

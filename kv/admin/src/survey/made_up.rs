//! Surveys of clusters that do not exist, for tests of what judges and shows them.

use super::{Answer, Group, Server, Survey, Timeline};
use ctrler::report::{Activity, Backups, Report, Sight, Tls};
use ctrler_client::config::{self, Config, GroupId, ShardId};
use ctrler_client::level::Build;
use kv_client::api::{ShardState, ShardStatus};
use raft::protocol::Role;
use raft_api::{Member, MemberKind, ReplicaStatus};
use std::time::Duration;

pub const NOW_MS: i64 = 1_800_000_000_500;
pub const DAY_MS: i64 = 86_400_000;

/// Three controllers and groups of three, each server on a machine of its own, with TLS and a
/// recent backup. Node 1 leads, and each group owns a range of shards.
pub fn healthy(groups: u64, shards: u32) -> Survey {
    let owner = |shard| Some(1 + u64::from(shard) * groups / u64::from(shards));
    let owners: Vec<_> = (0..shards).map(owner).collect();
    let joined = config::Group {
        servers: Vec::new(),
        uid: 1,
    };
    let group = |id| Group {
        id,
        left: false,
        is_complete: true,
        servers: (1..=3).map(|node| server(id, node, &owners)).collect(),
    };
    Survey {
        unix_ms: NOW_MS,
        config_error: None,
        records: Default::default(),
        level: Some(3),
        groups: (0..=groups).map(group).collect(),
        config: Some(Config {
            num: 1,
            shards: owners,
            groups: (1..=groups).map(|id| (id, joined.clone())).collect(),
            ..Config::default()
        }),
        moves: Vec::new(),
        moves_still: Duration::ZERO,
        autopilot: None,
        leases: Some(false),
    }
}

fn server(group: GroupId, node: u64, owners: &[Option<GroupId>]) -> Server {
    let address = format!("10.0.{group}.{node}:7000");
    let mut report = Report::default();
    report.uptime_ms = 9 * DAY_MS as u64;
    report.machine = Some(group * 10 + node);
    report.memory = Some(200 << 20);
    report.exposed = vec!["0.0.0.0:7000".to_owned()];
    report.tls = Some(Tls {
        required: true,
        certificate_ends: NOW_MS + 60 * DAY_MS,
        authority_ends: NOW_MS + 3_000 * DAY_MS,
    });
    report.backups = (group > 0).then_some(Backups {
        last: Some((NOW_MS - DAY_MS / 2) as u64),
        restoring: false,
    });
    report.syncs.record(500, 1_000, 1_000);
    let others = (1..=3).filter(|other| *other != node);
    report.round_trips = others.map(|other| (other, Ok(300))).collect();
    let owned = (0..).zip(owners).filter(|(_, o)| **o == Some(group));
    let shards = owned.map(|(shard, _)| copy(shard, ShardState::Serving, None, false, 90 << 20));
    let status = ReplicaStatus {
        group,
        node,
        role: [Role::Follower, Role::Leader][usize::from(node == 1)],
        term: 4,
        leader: Some(1),
        last: 1_000,
        commit: 1_000,
        applied: 1_000,
        durable: 900,
        base: 0,
        disk_bytes: 2 << 30,
        not_voting: None,
        digest: 0,
        matched: Vec::new(),
        free_bytes: 80 << 30,
        disk_short: false,
        writes_limited: None,
    };
    Server {
        member: Some(Member {
            node,
            disk: node.into(),
            address: Some(address.clone()),
            kind: MemberKind::Voter,
            behind: Some(0),
            silent_ms: (node > 1).then_some(20),
        }),
        address,
        answer: Ok(Answer {
            status,
            disk: Some(node.into()),
            shards: shards.collect(),
            config: u64::from(group > 0),
            sweeping: 0,
            redis: None,
            redis_proxy: None,
            build: Some(Build::own(3, Some(3))),
            report: Some(report),
            clock: Some((-1, 1)),
        }),
    }
}

pub fn copy(
    shard: ShardId,
    state: ShardState,
    peer: Option<GroupId>,
    frozen: bool,
    bytes: u64,
) -> ShardStatus {
    ShardStatus {
        shard,
        state,
        incarnation: 1,
        frozen,
        peer,
        keys: bytes / 300,
        bytes,
    }
}

/// Gives all members of a group this copy of a shard.
pub fn set_copy(survey: &mut Survey, group: GroupId, copy: ShardStatus) {
    let servers = survey.groups[group as usize].servers.iter_mut();
    for answer in servers.filter_map(|server| server.answer.as_mut().ok()) {
        answer.shards.retain(|known| known.shard != copy.shard);
        answer.shards.push(copy.clone());
    }
}

/// Lets a shard be a third of its way from its owner to another group.
pub fn start_move(survey: &mut Survey, shard: ShardId, to: GroupId) {
    let config = survey.config.as_mut().unwrap();
    let from = config.shards[shard as usize].replace(to).unwrap();
    let leaving = copy(shard, ShardState::Leaving, Some(to), true, 90 << 20);
    let arriving = copy(shard, ShardState::Arriving, Some(from), false, 30 << 20);
    set_copy(survey, from, leaving);
    set_copy(survey, to, arriving);
    survey.moves = super::moves::moves(survey.config.as_ref(), &survey.groups);
}

/// Lets a third of a shard of group 1 have come to group 2 in five seconds, while it is served.
pub fn copy_in_passes(survey: &mut Survey, shard: ShardId, round: u8, received: u64) {
    survey.config.as_mut().unwrap().shards[shard as usize] = Some(2);
    let leaving = copy(shard, ShardState::Leaving, Some(2), false, 90 << 20);
    let arriving = copy(shard, ShardState::Arriving, Some(1), false, 30 << 20);
    set_copy(survey, 1, leaving);
    set_copy(survey, 2, arriving);
    let servers = survey.groups[2].servers.iter_mut();
    for report in servers.filter_map(|server| server.answer.as_mut().ok()?.report.as_mut()) {
        report.arrivals = vec![ctrler::report::Arriving {
            shard,
            round,
            received,
            elapsed_ms: 5000,
        }];
    }
    survey.moves = super::moves::moves(survey.config.as_ref(), &survey.groups);
}

/// Lets the new owner of a moving shard serve it, while the old one still has its copy.
pub fn arrive(survey: &mut Survey, shard: ShardId) {
    let to = survey.config.as_ref().unwrap().shards[shard as usize].unwrap();
    set_copy(
        survey,
        to,
        copy(shard, ShardState::Serving, None, false, 90 << 20),
    );
    survey.moves = super::moves::moves(survey.config.as_ref(), &survey.groups);
}

impl Survey {
    pub fn server_mut(&mut self, group: GroupId, node: u64) -> &mut Server {
        &mut self.groups[group as usize].servers[node as usize - 1]
    }

    pub fn answer_mut(&mut self, group: GroupId, node: u64) -> &mut Answer {
        self.server_mut(group, node).answer.as_mut().unwrap()
    }

    pub fn report_mut(&mut self, group: GroupId, node: u64) -> &mut Report {
        self.answer_mut(group, node).report.as_mut().unwrap()
    }

    /// Lets the leaders of two groups say this of backups.
    pub fn set_zone(&mut self, group: GroupId, node: u64, zone: &str) {
        let mut sight = Sight::default();
        sight.server.zone = zone.to_owned();
        self.report_mut(group, node).sight = Some(sight.into());
    }

    pub fn set_backups(&mut self, last: Option<i64>, restoring: bool) {
        let last = last.map(|last| last as u64);
        self.report_mut(1, 1).backups = Some(Backups { last, restoring });
        // It has joined since.
        self.report_mut(2, 1).backups = Some(Backups {
            last: None,
            restoring: false,
        });
    }

    pub fn kill(&mut self, group: GroupId, node: u64) {
        self.server_mut(group, node).answer = Err("connection refused".to_owned());
    }
}

/// Five minutes in which each group took 2 000 writes and some 6 000 reads a second.
pub fn timeline(groups: u64) -> Timeline {
    let sample = |periods_ago: u32| {
        let mut sample = Activity::default();
        let wave = u64::from(periods_ago % 40).abs_diff(20);
        sample.reads.record(200, 400, 12_000 + wave * 150);
        sample.writes.record(1_000, 2_000, 3_900 - wave);
        sample.writes.record(4_000, 8_000, 100 + wave);
        sample.syncs.record(500, 1_000, 900);
        (500 + periods_ago * 2_000, sample)
    };
    let samples: Vec<_> = (0..150).rev().map(sample).collect();
    let mut timeline = Timeline::default();
    timeline.advance(NOW_MS);
    for group in 1..=groups {
        timeline.take_in(group, &group.to_string(), NOW_MS, &samples);
    }
    timeline
}

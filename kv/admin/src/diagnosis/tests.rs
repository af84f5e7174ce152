//! Each check on a made-up survey: just short of its limit, and beyond it.

use super::Check::*;
use super::Severity::{Critical, Warning};
use super::*;
use crate::survey::made_up::{DAY_MS, NOW_MS, copy_in_passes, healthy, start_move};
use ctrler::report::{OldLock, Overload as OverloadFacts, Tls as TlsFacts};
use ctrler_client::level::Build as BuildFacts;
use raft_api::{Goal, MemberKind};

/// The findings after a change to a healthy cluster of two groups.
fn after(change: impl FnOnce(&mut Survey)) -> Vec<Finding> {
    let mut survey = healthy(2, 10);
    change(&mut survey);
    diagnose(&survey, Expectations::default())
}

#[track_caller]
fn silent(change: impl FnOnce(&mut Survey)) {
    assert_eq!(after(change), []);
}

/// Asserts that a change makes exactly one finding, with these words in its problem.
#[track_caller]
fn only(kind: (Check, Severity), words: &str, change: impl FnOnce(&mut Survey)) -> Finding {
    let [finding] = &after(change)[..] else {
        panic!("expected one finding");
    };
    assert_eq!((finding.check, finding.severity), kind, "{finding:?}");
    assert!(finding.problem.contains(words), "{finding:?}");
    finding.clone()
}

fn tls(survey: &mut Survey, group: u64, node: u64) -> &mut TlsFacts {
    survey.report_mut(group, node).tls.as_mut().unwrap()
}

fn all_servers() -> impl Iterator<Item = (u64, u64)> {
    (0..=2).flat_map(|group| (1..=3).map(move |node| (group, node)))
}

#[test]
fn nothing_is_said_of_a_healthy_cluster() {
    assert_eq!(diagnose(&healthy(99, 16_384), Expectations::default()), []);
}

#[test]
fn a_cluster_on_loopback_needs_no_tls_no_machines_and_no_backup() {
    let mut survey = healthy(2, 10);
    survey.set_backups(None, false);
    survey.groups[2].servers.truncate(1);
    for (group, node) in all_servers().take(7) {
        let report = survey.report_mut(group, node);
        (report.tls, report.machine, report.exposed) = (None, Some(1), Vec::new());
    }
    let checks = |survey: &Survey, max_backup_age| -> Vec<Check> {
        let findings = diagnose(survey, Expectations { max_backup_age });
        findings.iter().map(|finding| finding.check).collect()
    };
    assert_eq!(checks(&survey, None), []);
    assert_eq!(checks(&survey, Some(Duration::from_secs(60))), [Backup]);
    survey.report_mut(1, 1).exposed.push("0.0.0.0:6379".into());
    assert_eq!(checks(&survey, None), [Tls, Host, Size, Backup]);
}

#[test]
fn a_dead_member_is_named_and_a_lost_majority_once() {
    let words = "Node 3 of group 2 (10.0.2.3:7000) does not answer: connection refused. One more";
    let down = only((Down, Warning), words, |s| s.kill(2, 3));
    assert_eq!(down.command, "kvctl member replace 2 3 --with HOST:PORT");
    assert_eq!(
        (down.group, down.servers),
        (Some(2), vec!["10.0.2.3:7000".into()])
    );

    let words = "no leader to serve shards 5-9. It takes 2 of 3 votes, and has 1.";
    let lost = only((Leader, Critical), words, |s| {
        (1..=2).for_each(|n| s.kill(2, n))
    });
    assert!(lost.command.ends_with("--dry-run") && lost.servers.len() == 2);

    // With a majority that runs, nobody is told to recover.
    let cut = only((Leader, Critical), "although 2 of 3", |s| s.kill(0, 1));
    assert_eq!(cut.command, "kvctl member list 0");
    only((Leader, Critical), "cannot be read: busy", |s| {
        s.config_error = Some("busy".into())
    });
}

#[test]
fn a_member_without_a_vote_gets_the_command_for_its_case() {
    let learner = |goal| {
        move |s: &mut Survey| {
            let mut new = s.server_mut(1, 3).clone();
            let member = new.member.as_mut().unwrap();
            (member.node, member.kind) = (4, MemberKind::Learner(goal));
            s.groups[1].servers.push(new);
        }
    };
    let command = only((Vote, Warning), "is a learner", learner(None)).command;
    assert_eq!(command, "kvctl member promote 1 4");
    let command = only((Vote, Warning), "is new", learner(Some(Goal::Vote))).command;
    assert_eq!(command, "kvctl member list 1");

    let says = |why: &'static str| {
        move |s: &mut Survey| s.answer_mut(1, 3).status.not_voting = Some(why.into())
    };
    let old = says("start it empty and run `kvctl member replace 1 3`; it is a copy");
    let old = only((Vote, Warning), "does not vote: it is a copy.", old);
    assert!(
        old.remedy.contains("empty its directory") && old.command == "kvctl member replace 1 3"
    );

    let odd = says("run `kvctl member add 1 $(reboot)'`; \x1b[2J\n");
    let odd = only((Vote, Warning), r"\u{1b}[2J\n", odd);
    assert_eq!(odd.command, r"kvctl member add 1 '$(reboot)'\'''");
}

#[test]
fn a_member_is_far_behind_by_its_leaders_account_or_its_own() {
    let lacks =
        |n| move |s: &mut Survey| s.server_mut(1, 2).member.as_mut().unwrap().behind = Some(n);
    silent(lacks(99_999));
    only((Lag, Warning), "100000 entries", lacks(100_000));
    only((Lag, Warning), "200000 entries", |s| {
        s.answer_mut(1, 2).status.commit += 200_000
    });
}

#[test]
fn a_disk_is_reported_before_it_is_full() {
    let disk = |used: u64, free: u64| {
        move |s: &mut Survey| {
            let status = &mut s.answer_mut(1, 2).status;
            (status.disk_bytes, status.free_bytes) = (used << 20, free << 20);
            status.disk_short = free < 64;
        }
    };
    silent(disk(100, 256));
    silent(disk(5_000, 5_000));
    only((Disk, Warning), "255.0 MiB free", disk(100, 255));
    only((Disk, Warning), "less than its 5.0 GiB", disk(5_120, 5_000));
    only((Disk, Critical), "refuses writes", disk(100, 60));
    only((Disk, Critical), "refuses writes now", |s| {
        disk(100, 1)(s);
        let why = "refused: 0 bytes are free on the disk of node 2";
        s.answer_mut(1, 1).status.writes_limited = Some(why.into());
    });

    let mut usage = kv_machine::quota::Usage::default();
    (usage.quota.disks, usage.used) = ([(3, 1000)].into(), 1000);
    only((Disk, Critical), "disk of node 3", |s| {
        s.answer_mut(1, 1).status.writes_limited = usage.limitation();
    });
}

#[test]
fn syncs_are_slow_by_their_half_or_by_their_tail() {
    let syncs = |quick, (slow_ms, slow): (u64, u64)| {
        move |s: &mut Survey| {
            let syncs = &mut s.report_mut(1, 2).syncs;
            *syncs = Default::default();
            syncs.record(500, 1_000, quick);
            syncs.record(slow_ms * 1_000, slow_ms * 1_000, slow);
        }
    };
    silent(syncs(0, (99, 1_000)));
    silent(syncs(0, (3_000, 9)));
    silent(syncs(1_000, (3_000, 9)));
    only(
        (Sync, Warning),
        "half of its syncs in the last minutes took 100 ms",
        syncs(4, (100, 6)),
    );
    only(
        (Sync, Warning),
        "one in a hundred",
        syncs(1_000, (3_000, 11)),
    );
}

#[test]
fn a_clock_is_compared_with_the_others_and_slow_answers_are_allowed_for() {
    let clock = |bounds| move |s: &mut Survey| s.answer_mut(1, 2).clock = Some(bounds);
    silent(clock((490, 492)));
    silent(clock((0, 1_900)));
    only((Clock, Warning), "3.0 s ahead of", clock((3_001, 3_003)));
    only((Clock, Warning), "600 ms behind", clock((-603, -601)));
    // The surveyor's own clock is wrong.
    silent(|s| all_servers().for_each(|(g, n)| s.answer_mut(g, n).clock = Some((9_000, 9_002))));
}

#[test]
fn bad_links_are_blamed_on_the_member_that_they_share() {
    let around_2 = |trip: Result<u64, String>| {
        move |s: &mut Survey| {
            s.report_mut(1, 1).round_trips[0].1 = trip.clone();
            s.report_mut(1, 3).round_trips[1].1 = trip;
        }
    };
    silent(around_2(Ok(99_000)));
    let words = "180 ms from node 1 to node 2 and 180 ms from node 3 to node 2";
    let slow = only((Link, Warning), words, around_2(Ok(180_000)));
    assert_eq!(slow.servers, ["10.0.1.2:7000"]);
    only(
        (Link, Warning),
        "(no route)",
        around_2(Err("no route".into())),
    );
    only((Down, Warning), "Node 2", |s| {
        around_2(Err("no route".into()))(s);
        s.kill(1, 2);
    });
}

#[test]
fn members_share_a_machine_by_name_or_by_kernel() {
    let words = "group 1 (10.0.1.1:7000, 10.0.1.1:7001). Its failure leaves no majority";
    only((Host, Warning), words, |s| {
        s.server_mut(1, 3).address = "10.0.1.1:7001".into()
    });
    let kernel = only((Host, Warning), "group 2", |s| {
        s.report_mut(2, 3).machine = Some(22)
    });
    assert_eq!(kernel.command, "kvctl member replace 2 3 --with HOST:PORT");
    // Members of different groups may, and unknown machines are not the same.
    silent(|s| s.report_mut(2, 3).machine = Some(11));
    silent(|s| all_servers().for_each(|(g, n)| s.report_mut(g, n).machine = None));
}

#[test]
fn plain_text_and_certificates_that_end_are_reported() {
    let words = "9 servers (10.0.0.1:7000, 10.0.0.2:7000, 10.0.0.3:7000 and 6 more) listen beyond";
    only((Tls, Warning), words, |s| {
        all_servers().for_each(|(g, n)| s.report_mut(g, n).tls = None)
    });
    only((Tls, Warning), "--tls-mode prefer", |s| {
        tls(s, 0, 1).required = false
    });

    let ends = |days| move |s: &mut Survey| tls(s, 1, 1).certificate_ends = NOW_MS + days * DAY_MS;
    silent(ends(14));
    only((Certificate, Warning), "ends in 13 days", ends(13));
    only((Certificate, Critical), "ended 24 hours ago", ends(-1));
    let expired = "its certificate has expired: `kvctl certs renew` makes a new one";
    only((Certificate, Critical), expired, |s| {
        s.server_mut(1, 2).answer = Err(expired.into())
    });
    only(
        (Certificate, Warning),
        "an authority that ends in 59 days",
        |s| {
            tls(s, 1, 1).authority_ends = NOW_MS + 59 * DAY_MS;
        },
    );
}

#[test]
fn older_builds_and_an_unfinished_upgrade_are_reported() {
    only(
        (Build, Warning),
        "(10.0.1.2:7000) runs an older build",
        |s| {
            let answer = s.answer_mut(1, 2);
            (answer.build, answer.report, answer.clock) =
                (Some(BuildFacts::own(2, None)), None, None);
        },
    );
    only((Build, Warning), "8 servers", |s| {
        s.answer_mut(1, 2).build.as_mut().unwrap().version = Some("0.10.0".into());
    });
    let due = only((Build, Warning), "still at level 2", |s| s.level = Some(2));
    assert_eq!(due.command, "kvctl upgrade finish");
}

#[test]
fn a_move_is_stuck_without_a_leader_or_without_progress() {
    let still = |seconds| {
        move |s: &mut Survey| {
            start_move(s, 3, 2);
            s.moves_still = Duration::from_secs(seconds);
        }
    };
    silent(still(9));
    let words = "shard 3 from group 1 to group 2 is stuck: nothing has advanced for 10 s. Nobody";
    only((Move, Critical), words, still(10));

    let stuck = |findings: Vec<Finding>| findings.into_iter().find(|f| f.check == Move).unwrap();
    let leaderless = stuck(after(|s| {
        still(0)(s);
        (1..=2).for_each(|node| s.kill(2, node));
    }));
    assert!(leaderless.problem.contains("group 2 has no leader"));
    let full = stuck(after(|s| {
        still(10)(s);
        s.answer_mut(2, 2).status.free_bytes = 80 << 20;
    }));
    assert!(full.problem.contains("a disk of group 2 is too full"));
}

#[test]
fn a_group_without_a_leader_is_not_blamed_for_a_shard_that_its_old_owner_serves() {
    let problem = |change: fn(&mut Survey)| {
        let findings = after(|s| {
            change(s);
            (1..=2).for_each(|node| s.kill(2, node));
        });
        findings
            .into_iter()
            .find(|f| f.check == Leader)
            .unwrap()
            .problem
    };
    assert!(problem(|s| start_move(s, 3, 2)).contains("to serve shards 3, 5-9"));
    assert!(problem(|s| copy_in_passes(s, 3, 1, 0)).contains("to serve shards 5-9"));
}

#[test]
fn a_backup_is_expected_every_two_days() {
    let aged = |days| move |s: &mut Survey| s.set_backups(Some(NOW_MS - days * DAY_MS), false);
    silent(aged(2));
    only((Backup, Warning), "3 days old", aged(3));
    only((Backup, Warning), "never", |s| s.set_backups(None, false));
    only((Backup, Critical), "restore", |s| s.set_backups(None, true));
}

#[test]
fn an_old_lock_names_the_group_that_it_waits_for() {
    let lock = |survey: &mut Survey, age_ms| {
        let (shard, home) = (9, 0);
        (1..=3).for_each(|node| {
            survey.report_mut(2, node).lock = Some(OldLock {
                age_ms,
                shard,
                home,
            })
        });
    };
    silent(|s| lock(s, 4999));
    only((Lock, Critical), "Shard 0 in group 1 decides it", |s| {
        lock(s, 5000)
    });
    let findings = after(|s| {
        lock(s, 5000);
        (1..=3).for_each(|node| s.kill(1, node));
    });
    let is_named = |found: &Finding| found.check == Lock && found.remedy.contains("has no leader");
    assert!(findings.iter().any(is_named), "{findings:?}");
}

#[test]
fn the_quota_is_named_from_four_fifths_on() {
    let taken = |used| {
        let (limit, node) = (1000, 3);
        move |s: &mut Survey| {
            (1..=3).for_each(|n| {
                s.report_mut(1, n).quota = Some(ctrler::report::Quota { used, limit, node })
            })
        }
    };
    silent(taken(799));
    only((Disk, Warning), "80 % of its quota", taken(800));
}

#[test]
fn a_group_that_stays_behind_for_a_silent_member_is_named() {
    let findings = after(|survey| {
        survey.answer_mut(2, 1).build.as_mut().unwrap().level = Some(2);
        survey.kill(2, 3);
    });
    let behind = findings.iter().find(|finding| finding.check == Build);
    let problem = &behind.expect("a finding").problem;
    assert!(
        problem.contains("stays at feature level 2") && problem.contains("node 3"),
        "{problem}"
    );
}

#[test]
fn an_autopilot_that_is_on_needs_spares_and_says_why_it_waits() {
    use ctrler::autopilot::{Mode, Overview, Waiting};
    let running = |mode, cause: &str| {
        let mut overview = Overview::default();
        overview.settings.mode = mode;
        overview.outlook.waits.push(Waiting {
            group: 2,
            cause: cause.into(),
            text: "too few".into(),
        });
        move |survey: &mut Survey| survey.autopilot = Some(overview)
    };
    silent(running(Mode::Dry, "no-spare"));
    only(
        (Autopilot, Warning),
        "no spare",
        running(Mode::On, "copies"),
    );
    let finding = only(
        (Autopilot, Warning),
        "group 2: too few",
        running(Mode::On, "no-spare"),
    );
    assert!(finding.command.starts_with("kv --spare"), "{finding:?}");
}

#[test]
fn the_finding_about_a_dead_member_says_what_the_autopilot_will_do() {
    use ctrler::autopilot::{Draining, Mode, Overview};
    let said = |change: fn(&mut Overview)| {
        let (mut overview, minute) = (Overview::default(), Duration::from_secs(60));
        (overview.settings.mode, overview.settings.replace_after) = (Mode::On, 3 * minute);
        overview.outlook.missing = vec![(2, "10.0.2.3:7000".into(), minute)];
        change(&mut overview);
        let findings = after(|survey| {
            survey.kill(2, 3);
            survey.autopilot = Some(overview);
        });
        let down = findings.into_iter().find(|one| one.check == Down);
        let down = down.expect("a finding");
        format!("{} {} {}", down.problem, down.remedy, down.command)
    };
    let waiting = said(|_| {});
    assert!(waiting.contains("looks for a spare in 2") && waiting.contains("member replace"));
    let copying = said(|it| it.copies.push((2, "10.0.9.1:7000".into())));
    assert!(copying.contains("copying the data to 10.0.9.1:7000"));
    assert!(copying.contains("Start it again"), "{copying}");
    assert!(copying.ends_with("kvctl member list 2"), "{copying}");
    let drained = said(|it| {
        it.drains.push(Draining {
            machine: "m3".into(),
            ends_in: Some(Duration::from_secs(600)),
            groups: None,
        })
    });
    assert!(drained.contains("drained: m3 for another 10"), "{drained}");
    assert!(drained.contains("looks for a spare in 2"), "{drained}");
}

#[test]
fn a_majority_in_one_zone_is_reported_where_there_are_three_zones() {
    let placed = |usual: [&'static str; 3], second: [&'static str; 3]| {
        move |survey: &mut Survey| {
            for (group, node) in all_servers() {
                let zones = if group == 2 { second } else { usual };
                survey.set_zone(group, node, zones[node as usize - 1]);
            }
        }
    };
    silent(placed(["a", "b", "c"], ["c", "a", "b"]));
    silent(placed(["a", "b", "a"], ["a", "a", "a"]));
    silent(placed(["a", "b", "c"], ["a", "", ""]));
    let words = "zone \"b\" stops group 2: 2 of 3";
    let finding = only(
        (Zone, Warning),
        words,
        placed(["a", "b", "c"], ["b", "a", "b"]),
    );
    assert_eq!(finding.servers, ["10.0.2.1:7000", "10.0.2.3:7000"]);
}

#[test]
fn an_archive_is_expected_every_five_minutes_and_counts_as_a_backup() {
    let archived = |seconds: Option<i64>, is_on| {
        move |survey: &mut Survey| {
            let newest = seconds.map(|seconds| (NOW_MS - 1000 * seconds) as u64);
            let days = if newest.is_some() { 3 } else { 0 };
            survey.set_backups(Some(NOW_MS - days * DAY_MS), false);
            let stamp = (1, 1);
            survey.report_mut(1, 1).archive = Some(ctrler::report::Archive {
                stamp,
                is_on,
                newest,
            });
        }
    };
    silent(archived(Some(300), true));
    only(
        (Archive, Warning),
        "5 minutes old",
        archived(Some(301), true),
    );
    only((Archive, Warning), "nothing yet", archived(None, true));
    silent(archived(None, false));
    only((Archive, Warning), "ahead", archived(Some(-301), true));
    only((Archive, Warning), "cannot remove old cuts", |survey| {
        archived(Some(1), true)(survey);
        let known = survey.report_mut(1, 1).archive.as_mut();
        known.expect("it is archived").stamp.1 = (7 << 32) + 1;
    });
}

/// Lets a member of group 1 report refused commands, and a wait for memory.
fn overload(survey: &mut Survey, node: u64, refused: &[(&str, u64)], memory_wait_ms: u64) {
    let owned = |all: &[(&str, u64)]| all.iter().map(|of| (of.0.to_owned(), of.1)).collect();
    survey.report_mut(1, node).overload = Some(OverloadFacts {
        refused: owned(refused),
        waiting: 100,
        charged: owned(&[("requests", 1 << 20), ("replies", 60 << 20)]),
        limit: 64 << 20,
        memory_wait_ms,
        admitted: Vec::new(),
    });
}

#[test]
fn overload_is_named_by_the_work_that_is_refused_most() {
    silent(|s| s.report_mut(1, 1).overload = None);
    silent(|s| overload(s, 1, &[("reads", 0)], 0));
    let words = "are overloaded by transactions, and refused 12 commands";
    let found = only((Overload, Critical), words, |s| {
        overload(s, 1, &[("reads", 1), ("transactions", 5)], 0);
        overload(s, 2, &[("transactions", 7)], 0);
    });
    assert!(found.remedy.contains("common {tag}"), "{found:?}");
    assert_eq!((found.group, found.servers.len()), (Some(1), 2));
    let words = "is short of memory for clients, and refused 9 commands";
    only((Overload, Critical), words, |s| {
        overload(s, 1, &[("reads", 1), ("memory", 9)], 0)
    });
    only((Overload, Critical), "is overloaded by later work", |s| {
        overload(s, 1, &[("later work", 1)], 0)
    });
}

#[test]
fn a_long_wait_for_memory_is_named_by_the_largest_use() {
    silent(|s| overload(s, 1, &[], 4_999));
    let words = "The largest use is replies, with up to 60.0 MiB";
    let found = only((Overload, Warning), words, |s| overload(s, 1, &[], 5_000));
    assert!(found.remedy.contains("read their replies"), "{found:?}");
}

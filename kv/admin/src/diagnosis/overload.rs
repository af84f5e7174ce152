//! Servers that refuse work, or whose work keeps waiting for memory.

use super::words::{add_group, subject};
use super::{Check, Finding};
use crate::survey::{Group, Server, Survey};
use crate::table::{count, size};
use ctrler::report::Overload;
use std::collections::BTreeMap;
use world::account::{MEMORY, Use};
use world::admission::Work;

/// Shorter waits for memory are how a server slows a burst down.
const LONG_WAIT_MS: u64 = 5_000;

const MORE_MEMORY: &str = "--memory SIZE";

/// Servers, and what each has of one kind of work or of one use of memory.
type Shares<'a> = (Vec<(&'a Group, &'a Server)>, Vec<u64>);

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let refusing = by_largest(survey, |of| Some(&of.refused));
    let waiting = by_largest(survey, |of| {
        (of.memory_wait_ms >= LONG_WAIT_MS).then_some(&of.charged)
    });
    let refusing = refusing
        .into_iter()
        .map(|(name, shares)| refuses(survey, name, shares));
    let waiting = waiting
        .into_iter()
        .map(|(name, shares)| waits(name, shares));
    refusing.chain(waiting).collect()
}

/// Groups the servers by the name of the largest of some figures, unless that is zero.
fn by_largest(
    survey: &Survey,
    figures: impl Fn(&Overload) -> Option<&Vec<(String, u64)>>,
) -> BTreeMap<&str, Shares<'_>> {
    let mut all = BTreeMap::<&str, Shares>::new();
    for (group, server) in survey.servers() {
        let own = server.overload().and_then(&figures).into_iter().flatten();
        if let Some((name, amount @ 1..)) = own.max_by_key(|(_, amount)| amount) {
            let (servers, amounts) = all.entry(name).or_default();
            servers.push((group, server));
            amounts.push(*amount);
        }
    }
    all
}

fn refuses(survey: &Survey, name: &str, shares: Shares) -> Finding {
    let (servers, counts) = shares;
    let refused = counts.into_iter().fold(0, u64::saturating_add);
    if name == MEMORY {
        let problem = format!(
            "{} short of memory for clients, and refused {} in the last minute.",
            subject(&servers, ["is", "are"]),
            count(refused as usize, "command")
        );
        let remedy = "Send fewer large commands at once; INFO memory shows what holds the memory. \
                      Or spread the clients over more servers, or raise this flag:";
        let finding = Finding::new(Check::Overload, &problem, (remedy, MORE_MEMORY));
        return finding.critical_if(true).about(servers);
    }
    let problem = format!(
        "{} overloaded by {name}, and refused {} of that kind in the last minute.",
        subject(&servers, ["is", "are"]),
        count(refused as usize, "command")
    );
    let remedy = match named(&Work::ALL, name) {
        Some(Work::Transactions) => {
            "Give keys that are used together a common {tag}, so that one group can run their \
             transactions and scripts, and shorten slow scripts. Or spread the clients over more servers, or add a group:"
        }
        Some(Work::Computations) => {
            "Make scripts and transactions compute and fetch less; SLOWLOG GET shows the slow \
             ones. Or spread the clients over more servers, or add a group:"
        }
        Some(Work::Copies) => {
            "Copy, rename and combine fewer or smaller values, and spread keys that share one \
             {tag} over several. Or add a group:"
        }
        Some(Work::Searches) => {
            "Narrow the queries, so that they read less of their indexes. Or add a group:"
        }
        Some(Work::Reads | Work::Writes) | None => {
            "Send less at once, and spread keys that share one {tag} over several. Or add a group:"
        }
    };
    let finding = Finding::new(Check::Overload, &problem, (remedy, add_group(survey)));
    finding.critical_if(true).about(servers)
}

fn waits(name: &str, shares: Shares) -> Finding {
    let (servers, bytes) = shares;
    let problem = format!(
        "{} work waiting for memory. The largest use is {name}, with up to {} on a server.",
        subject(&servers, ["keeps", "keep"]),
        size(bytes.into_iter().max().unwrap_or(0))
    );
    let advice = match named(&Use::ALL, name) {
        Some(Use::Requests) => "Send shorter pipelines and smaller values",
        Some(Use::Replies) => "Make clients read their replies, or close them with CLIENT KILL",
        Some(Use::Transactions) => "Let transactions fetch fewer and smaller values",
        Some(Use::Scripts) => "Let scripts hold less data",
        Some(Use::Searches) => "Narrow the queries, so that they match fewer keys",
        Some(Use::Listings) => "Use SCAN instead of KEYS, and ask searches for fewer results",
        Some(Use::Messages) => "Make subscribers read their messages, or publish less",
        None => "Send less at once",
    };
    let remedy = format!("{advice}. Or spread the clients over more servers, or raise this flag:");
    Finding::new(Check::Overload, &problem, (remedy, MORE_MEMORY)).about(servers)
}

/// `None`: the name is from a later release.
fn named<T: Copy>(all: &[(T, &str)], name: &str) -> Option<T> {
    all.iter().find(|one| one.1 == name).map(|one| one.0)
}

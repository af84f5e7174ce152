//! Plain text beyond loopback, and certificates that end.

use super::words::{subject, time};
use super::{Check, Finding};
use crate::survey::{Group, Server, Survey};
use ctrler::report::{Report, Tls};
use std::time::Duration;

const DAY_MS: i64 = 86_400_000;
/// From this long before its end a server's certificate is reported. Automatic renewal has failed
/// by then: it is usual 30 days before.
const CERTIFICATE_MS: i64 = 14 * DAY_MS;
/// The same for the authority, whose successor has to reach every client.
const AUTHORITY_MS: i64 = 60 * DAY_MS;
/// From this long before, either is critical.
const CRITICAL_MS: i64 = 3 * DAY_MS;

/// How a server lets in plain text that it should not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlainText {
    /// It listens beyond loopback, and has no certificate.
    Only,
    /// It was left in the mode in which a cluster turns TLS on.
    Too,
}

impl PlainText {
    /// What one such server does, and what several do.
    pub fn verbs(self) -> [&'static str; 2] {
        match self {
            PlainText::Only => [
                "listens beyond loopback without TLS",
                "listen beyond loopback without TLS",
            ],
            PlainText::Too => [
                "still accepts plain text (--tls-mode prefer)",
                "still accept plain text (--tls-mode prefer)",
            ],
        }
    }
}

/// What is wrong with a server's use of TLS.
pub fn plain_text(report: &Report) -> Option<PlainText> {
    match report.tls {
        None => (!report.exposed.is_empty()).then_some(PlainText::Only),
        Some(tls) => (!tls.required).then_some(PlainText::Too),
    }
}

pub(super) fn check(survey: &Survey) -> Vec<Finding> {
    let found = [
        open(survey, PlainText::Only),
        open(survey, PlainText::Too),
        certificates(survey),
        authority(survey),
    ];
    found.into_iter().flatten().collect()
}

fn open(survey: &Survey, how: PlainText) -> Option<Finding> {
    let is_open = |(_, server): &(_, &Server)| server.report().and_then(plain_text) == Some(how);
    let servers: Vec<_> = survey.servers().filter(is_open).collect();
    servers.first()?;
    let problem = format!(
        "{}. Strangers can connect, and can read the traffic on its way.",
        subject(&servers, how.verbs())
    );
    let mend = match how {
        PlainText::Only if survey.is_supervised() => (
            "Make an authority, and copy its directory to every machine. Restart the machines one \
             by one with --certs DIR and --tls-mode prefer, then again without that mode. Begin \
             with:",
            "holdfast certs init",
        ),
        PlainText::Only => (
            "Make an authority, and a certificate for each server. Restart the servers one by one \
             with --tls-ca, --tls-cert, --tls-key and --tls-mode prefer, then again without that \
             mode. Begin with:",
            "kvctl certs init",
        ),
        PlainText::Too => (
            "When all servers and clients use TLS, restart these one by one with this flag:",
            "--tls-mode require",
        ),
    };
    Some(Finding::new(Check::Tls, &problem, mend).about(servers))
}

/// The servers for which `end` is less than `within` milliseconds away, and how far the first is.
fn ending(
    survey: &Survey,
    end: fn(Tls) -> i64,
    within: i64,
) -> Option<(Vec<(&Group, &Server)>, i64)> {
    let left = |server: &Server| Some(end(server.report()?.tls?).saturating_sub(survey.unix_ms));
    let is_near = |(_, server): &(_, &Server)| left(server).is_some_and(|left| left < within);
    let servers: Vec<_> = survey.servers().filter(is_near).collect();
    let first = servers.iter().filter_map(|(_, s)| left(s)).min()?;
    Some((servers, first))
}

/// "ends in 3 days", "ended 2 hours ago".
fn ends(left_ms: i64) -> String {
    let time = time(Duration::from_millis(left_ms.unsigned_abs()));
    match left_ms > 0 {
        true => format!("ends in {time}"),
        false => format!("ended {time} ago"),
    }
}

fn certificates(survey: &Survey) -> Option<Finding> {
    let (servers, left) = ending(survey, |tls| tls.certificate_ends, CERTIFICATE_MS)?;
    let verbs = [
        "has a certificate that",
        "have certificates near their end; the first",
    ];
    let problem = format!(
        "{} {}. No connection is made with a certificate that has ended.",
        subject(&servers, verbs),
        ends(left)
    );
    let remedy = match survey.is_supervised() {
        true => {
            "With --certs, a machine renews its certificate every day, unless the authority ends; \
             its log says what fails. With --tls-cert, renew that file, which needs no restart:"
        }
        false => {
            "Renew it, and put the new files in place of the old ones; servers read them \
             without a restart. If the file has a chain, an intermediate certificate may be \
             the one that ends. --dir names the authority's directory, which is certs/ in \
             the data of `kvctl up`:"
        }
    };
    let finding = Finding::new(Check::Certificate, &problem, (remedy, "kvctl certs renew"));
    Some(finding.about(servers).critical_if(left < CRITICAL_MS))
}

fn authority(survey: &Survey) -> Option<Finding> {
    let (servers, left) = ending(survey, |tls| tls.authority_ends, AUTHORITY_MS)?;
    let problem = format!(
        "{} an authority that {}. All its certificates end with it.",
        subject(&servers, ["trusts", "trust"]),
        ends(left)
    );
    let remedy = match survey.is_supervised() {
        true => {
            "Make a new authority, and let all clients trust it too. Then put it into the directory \
             of --certs on all machines, and restart them together. Begin with:"
        }
        false => {
            "Make a new authority, add it to the file of --tls-ca on all servers and clients, \
             and then issue new certificates. Begin with:"
        }
    };
    let finding = Finding::new(Check::Certificate, &problem, (remedy, "kvctl certs init"));
    Some(finding.about(servers).critical_if(left < CRITICAL_MS))
}

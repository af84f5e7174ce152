//! Leases, by which a reader keeps retention from removing what it needs.
//!
//! A lease is an empty object `readers/NUMBER-TIME-ID`, for the cuts from that number on. A reader
//! writes it before it lists the bases. Retention looks for leases after it has removed the indexes
//! of bases. So the reader does not see a base, or retention sees the lease.

use super::Archive;
use super::objects::{READERS, name};
use crate::backup::{BackupError, Progress, Report};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use world::Boxed;
use world::clock::{Instant, now, sleep, unix_ms};
use world::random::random_u64;

/// A reader replaces its lease this often.
const RENEW: Duration = Duration::from_secs(30);
/// A lease of this age is that of a reader that has died.
const LAPSE: Duration = Duration::from_secs(300);

async fn write(archive: &Archive<'_>, first: u64) -> Result<String, BackupError> {
    let (name, time) = (name(READERS, first), unix_ms().max(0));
    let name = format!("{name}-{time}-{:016x}", random_u64());
    archive.briefly().add(&name, &[]).await.map(|_| name)
}

/// Does work under a lease for the cuts from `first` on, which the work may raise. A reader that
/// cannot write to the store goes on without one.
pub(super) async fn while_reading<T>(
    archive: &Archive<'_>,
    first: &AtomicU64,
    report: Report<'_>,
    work: Boxed<'_, T>,
) -> T {
    let mut lease = match write(archive, first.load(Relaxed)).await {
        Ok(lease) => Some(lease),
        Err(error) => {
            report(Progress::Note(format!(
                "warning: the oldest cuts may be removed while this reads them, because it cannot \
                 write a lease: {error}"
            )));
            None
        }
    };
    let renewals = async {
        loop {
            sleep(RENEW).await;
            if let Ok(new) = write(archive, first.load(Relaxed)).await
                && let Some(old) = lease.replace(new)
            {
                let _ = archive.briefly().delete(vec![old]).await;
            }
        }
    };
    let done = tokio::select! {
        biased;
        done = work => done,
        never = renewals => never,
    };
    let _ = archive.briefly().delete(Vec::from_iter(lease)).await;
    done
}

/// Tells the leases of readers that live from those of readers that have died.
pub(super) enum Leases {
    /// By when each was first seen, so that no clock has to be right.
    Watched(BTreeMap<String, Instant>),
    /// By the times in their names, for a program that looks only once.
    Dated,
}

impl Leases {
    /// The lowest number that a reader needs. It removes the leases that have lapsed.
    pub(super) async fn lowest(&mut self, archive: &Archive<'_>) -> Result<u64, BackupError> {
        let mut all = archive.names(READERS, 0).await?;
        if let Leases::Watched(seen) = self {
            seen.retain(|name, _| all.iter().any(|(_, listed)| listed == name));
        }
        let has_lapsed = |(_, name): &mut (u64, String)| match self {
            Leases::Watched(seen) => {
                seen.entry(name.clone()).or_insert_with(now).elapsed() >= LAPSE
            }
            Leases::Dated => (name.split('-').nth(1))
                .and_then(|time| time.parse::<i64>().ok())
                .is_none_or(|time| unix_ms().saturating_sub(time) >= LAPSE.as_millis() as i64),
        };
        let lapsed = all.extract_if(.., has_lapsed).map(|(_, name)| name);
        archive.delete(lapsed.collect()).await?;
        Ok(all.first().map_or(u64::MAX, |(number, _)| *number))
    }
}

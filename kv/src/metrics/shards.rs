//! The metrics of a group's shards and their moves, as this member has applied them.

use super::sheet::Sheet;
use futures_util::future::{join, join5};
use kv_client::api::ShardState;
use kv_machine::KvMachine;
use kv_machine::archive::Archiving;
use kv_machine::backup::History;
use kv_machine::feed::Summary;
use kv_machine::inspect::inspect;
use kv_machine::query::{Page, Query};
use kv_machine::quota::Usage;
use kv_machine::txn::Backlog;
use raft::Replica;
use std::time::Duration;
use world::clock::timeout;

/// How long a scrape waits for the state machine. If that waits for a disk, the other metrics are
/// needed most.
const PATIENCE: Duration = Duration::from_millis(500);

const STATES: [(&str, ShardState); 4] = [
    ("serving", ShardState::Serving),
    ("arriving", ShardState::Arriving),
    ("leaving", ShardState::Leaving),
    ("held", ShardState::Held),
];

/// What the state machine says.
pub(super) struct Applied {
    page: Page,
    backups: History,
    archive: Archiving,
    backlog: Backlog,
    feeds: Summary,
    pub(super) usage: Usage,
}

/// Asks the state machine. `None`: it has not answered in time.
pub(super) async fn applied(replica: &Replica<KvMachine>) -> Option<Applied> {
    let page = inspect(replica, Query::Page);
    let backups = join(
        inspect(replica, Query::Backups),
        inspect(replica, Query::Archive),
    );
    let usage = inspect(replica, Query::Usage);
    let backlog = inspect(replica, Query::Backlog(replica.log_time()));
    let all = join5(
        page,
        backups,
        usage,
        backlog,
        inspect(replica, Query::Feeds(0)),
    );
    let (page, (backups, archive), usage, backlog, feeds) = timeout(PATIENCE, all).await.ok()?;
    Some(Applied {
        page: page?,
        backups: backups?,
        archive: archive?,
        usage: usage?,
        backlog: backlog?,
        feeds: feeds?,
    })
}

pub(super) fn add(sheet: &mut Sheet, replica: &Replica<KvMachine>, applied: Option<Applied>) {
    let measures = replica.measures();
    sheet
        .counter(
            "holdfast_shards_received",
            "Shards that it has fetched as leader.",
        )
        .whole(&[], measures.shards_received.get());
    sheet
        .counter("holdfast_shards_received_bytes", "Their rows, so far.")
        .whole(&[], measures.shard_bytes_received.get());
    let Some(Applied {
        page,
        backups,
        archive,
        usage,
        backlog,
        feeds,
    }) = applied
    else {
        return;
    };
    add_backlog(sheet, backlog);
    add_feeds(sheet, feeds);
    let quota = sheet.gauge(
        "holdfast_quota_bytes",
        "The quota of its group, if it has one.",
    );
    if let Some((_, limit)) = usage.quota.limit() {
        quota.whole(&[], limit);
    }
    sheet
        .gauge(
            "holdfast_quota_used_bytes",
            "Its rows, and those of shards that are to arrive.",
        )
        .whole(&[], usage.used);
    let help = "The moment of the last finished backup, since 1970; 0: there is none.";
    let last = Duration::from_millis(backups.last_backup_ms.unwrap_or(0));
    sheet
        .gauge("holdfast_last_backup_timestamp_seconds", help)
        .seconds(&[], last);
    let help =
        "The newest moment that the archive can restore, since 1970, if there is an archive.";
    let newest = sheet.gauge("holdfast_archive_timestamp_seconds", help);
    if archive.is_on {
        newest.seconds(&[], Duration::from_millis(archive.newest_ms.unwrap_or(0)));
    }
    sheet
        .gauge("holdfast_config_number", "The configuration of its group.")
        .whole(&[], page.config);
    let copies = |state| page.shards.iter().filter(move |shard| shard.state == state);
    let shards = sheet.gauge("holdfast_shards", "Copies of shards in its group.");
    for (name, state) in STATES {
        shards.whole(&[("state", name)], copies(state).count());
    }
    let keys = sheet.gauge("holdfast_keys", "Keys in these copies.");
    for (name, state) in STATES {
        let sum: u64 = copies(state).map(|shard| shard.keys).sum();
        keys.whole(&[("state", name)], sum);
    }
    let data = sheet.gauge("holdfast_data_bytes", "Their keys and values.");
    for (name, state) in STATES {
        let sum: u64 = copies(state).map(|shard| shard.bytes).sum();
        data.whole(&[("state", name)], sum);
    }
    data.whole(&[("state", "deleting")], page.sweeping);
}

fn add_backlog(sheet: &mut Sheet, backlog: Backlog) {
    sheet
        .gauge(
            "holdfast_transactions",
            "Transactions whose record its group has.",
        )
        .whole(&[], backlog.records);
    sheet
        .gauge(
            "holdfast_locked_keys",
            "Keys that transactions have locked.",
        )
        .whole(&[], backlog.locked);
    sheet
        .gauge(
            "holdfast_oldest_lock_seconds",
            "The age of the oldest lock.",
        )
        .seconds(
            &[],
            Duration::from_millis(backlog.oldest.map_or(0, |lock| lock.age_ms)),
        );
}

fn add_feeds(sheet: &mut Sheet, feeds: Summary) {
    let help = "Watched keys and prefixes, and servers with subscribers, counted in each shard.";
    sheet
        .gauge("holdfast_subscriptions", help)
        .whole(&[], feeds.subscriptions);
    let help = "Changes and messages that its group keeps for them.";
    sheet
        .gauge("holdfast_feed_bytes", help)
        .whole(&[], feeds.bytes);
}

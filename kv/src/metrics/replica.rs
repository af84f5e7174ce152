//! The metrics of a replica: its role, its log, its disk and its memory.

use super::sheet::Sheet;
use crate::subject::Subject;
use raft::measure::{Measures, StoreMeasures};
use raft::protocol::Role;
use raft::replica::{Ailment, Follower, Held, ReplicaStatus};
use raft::{Machine, Replica};

pub(super) fn add<M: Machine>(
    sheet: &mut Sheet,
    subject: &Subject,
    replica: &Replica<M>,
    is_full: bool,
) {
    let (status, measures, held) = (replica.status(), replica.measures(), replica.held());
    sheet
        .gauge("holdfast_feature_level", "Feature level of the state.")
        .whole(&[], replica.level());
    sheet
        .gauge(
            "holdfast_feature_level_supported",
            "Highest level that it reads.",
        )
        .whole(&[], replica.reads_level());
    role(sheet, &status, measures);
    followers(sheet, &replica.followers());
    log(sheet, &status, measures);
    times(sheet, measures);
    disk(sheet, subject, &status, &held);
    if let Some(store) = measures.store.get() {
        data_files(sheet, store);
    }
    sickness(sheet, replica.health().ailment);
    sheet
        .gauge(
            "holdfast_writes_limited",
            "1 if writes are refused or slowed.",
        )
        .whole(&[], is_full || status.writes_limited.is_some());
    memory(sheet, &held);
}

fn sickness(sheet: &mut Sheet, ailment: Option<Ailment>) {
    let help = "1 if its disk is full, hangs, or is far slower than the others.";
    let causes = sheet.gauge("holdfast_disk_sick", help);
    for cause in Ailment::ALL {
        causes.whole(&[("cause", cause.name())], ailment == Some(cause));
    }
}

fn role(sheet: &mut Sheet, status: &ReplicaStatus, measures: &Measures) {
    sheet
        .gauge("holdfast_raft_has_leader", "1 if it knows a leader.")
        .whole(&[], status.leader.is_some());
    sheet
        .gauge("holdfast_raft_is_leader", "1 if it leads.")
        .whole(&[], status.role == Role::Leader);
    sheet
        .gauge("holdfast_raft_is_voting", "1 if its vote counts.")
        .whole(&[], status.not_voting.is_none());
    sheet
        .gauge("holdfast_raft_term", "The present term.")
        .whole(&[], status.term);
    sheet
        .counter(
            "holdfast_raft_elections",
            "Terms in which it was a candidate.",
        )
        .whole(&[], measures.elections.get());
    sheet
        .counter(
            "holdfast_raft_leader_changes",
            "Terms whose leader it has seen.",
        )
        .whole(&[], measures.leader_changes.get());
}

fn followers(sheet: &mut Sheet, followers: &[Follower]) {
    let help = "Entries of this leader that a follower has not acknowledged.";
    let lags = sheet.gauge("holdfast_raft_follower_lag_entries", help);
    for follower in followers {
        lags.whole(&[("follower", &follower.node.to_string())], follower.lag);
    }
    let help = "Time since this leader has heard a follower.";
    let silences = sheet.gauge("holdfast_raft_follower_silence_seconds", help);
    for follower in followers {
        silences.seconds(&[("follower", &follower.node.to_string())], follower.silent);
    }
}

fn log(sheet: &mut Sheet, status: &ReplicaStatus, measures: &Measures) {
    sheet
        .gauge("holdfast_raft_last_index", "Last entry of the log.")
        .whole(&[], status.last);
    sheet
        .gauge(
            "holdfast_raft_commit_index",
            "Last entry known as committed.",
        )
        .whole(&[], status.commit);
    sheet
        .gauge("holdfast_raft_applied_index", "Last entry that is applied.")
        .whole(&[], status.applied);
    sheet
        .gauge(
            "holdfast_raft_flushed_index",
            "Last entry in the state files.",
        )
        .whole(&[], status.durable);
    sheet
        .counter("holdfast_log_written_bytes", "Entries written to the log.")
        .whole(&[], measures.log_bytes.get());
    sheet
        .counter("holdfast_snapshots", "Transfers of the whole state.")
        .whole(&[("event", "sent")], measures.snapshots_sent.get())
        .whole(&[("event", "failed")], measures.snapshots_failed.get())
        .whole(
            &[("event", "installed")],
            measures.snapshots_installed.get(),
        );
}

fn times(sheet: &mut Sheet, measures: &Measures) {
    let help = "Stages of the writes that this server has led.";
    let stages = sheet.histogram("holdfast_write_stage_duration_seconds", help);
    for (stage, times) in measures.write_stages() {
        stages.times(&[("stage", stage.name())], times.read());
    }
    let others = [
        (
            "holdfast_write_duration_seconds",
            "The sum of these stages.",
            &measures.writes,
        ),
        (
            "holdfast_read_confirm_duration_seconds",
            "Confirming the leader for a batch of reads.",
            &measures.read_confirmations,
        ),
        (
            "holdfast_log_sync_duration_seconds",
            "Writing and syncing a batch of the log.",
            &measures.log_syncs,
        ),
        (
            "holdfast_flush_duration_seconds",
            "Writing the changed rows to the state files.",
            &measures.flushes,
        ),
        (
            "holdfast_flush_stall_duration_seconds",
            "Holding writes back, because flushes or merges are behind.",
            &measures.stalls,
        ),
    ];
    for (name, help, times) in others {
        sheet.histogram(name, help).times(&[], times.read());
    }
}

fn data_files(sheet: &mut Sheet, store: &StoreMeasures) {
    sheet
        .gauge("holdfast_data_files", "Files with the rows of the state.")
        .whole(&[], store.runs.get());
    sheet
        .gauge(
            "holdfast_merge_backlog_steps",
            "Steps of merges that must run between two flushes.",
        )
        .whole(&[], store.merge_backlog.get());
    sheet
        .counter(
            "holdfast_block_index_cache_lookups",
            "Pages of indexes and filters that reads have needed.",
        )
        .whole(&[("result", "hit")], store.index_hits.get())
        .whole(&[("result", "miss")], store.index_misses.get());
    sheet
        .gauge(
            "holdfast_block_index_cache_bytes",
            "Memory for the indexes and filters of the data files.",
        )
        .whole(&[("part", "used")], store.index_bytes.get())
        .whole(&[("part", "wanted")], store.index_total.get())
        .whole(&[("part", "limit")], store.index_limit.get());
    sheet
        .counter(
            "holdfast_disk_reads",
            "Reads of the disk that commands have waited for.",
        )
        .whole(&[("thread", "other")], store.loads.get())
        .whole(&[("thread", "main")], store.blocking_reads.get());
}

fn disk(sheet: &mut Sheet, subject: &Subject, status: &ReplicaStatus, held: &Held) {
    let free = sheet.gauge("holdfast_disk_free_bytes", "Free space on its disk.");
    // It is not known before the first check.
    if status.free_bytes != u64::MAX {
        free.whole(&[], status.free_bytes);
    }
    sheet
        .gauge(
            "holdfast_disk_reserve_bytes",
            "Thresholds of the free space.",
        )
        .whole(&[("level", "short")], subject.reserves.0)
        .whole(&[("level", "full")], subject.reserves.1);
    sheet
        .gauge("holdfast_disk_used_bytes", "Size of its files.")
        .whole(&[("part", "log")], held.log_files)
        .whole(&[("part", "state")], held.state_files);
}

fn memory(sheet: &mut Sheet, held: &Held) {
    sheet
        .gauge("holdfast_memory_used_bytes", "Memory in its queues.")
        .whole(&[("part", "log")], held.log)
        .whole(&[("part", "unflushed_rows")], held.unflushed_rows)
        .whole(&[("part", "pending_writes")], held.pending_writes)
        .whole(&[("part", "unsent_replies")], held.unsent_replies);
}

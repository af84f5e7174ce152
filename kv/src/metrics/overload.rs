//! The metrics of admission control, and of the account of memory.

use super::sheet::Sheet;
use world::account::{MEMORY, Use};
use world::admission::Work;
use world::net::Usage;

pub(super) fn add(sheet: &mut Sheet, usage: &Usage) {
    let all = Work::ALL.map(|(work, name)| ([("work", name)], usage.gate().counts(work)));
    let admitted = sheet.counter("holdfast_admitted_commands", "Commands that were admitted.");
    for (labels, counts) in &all {
        admitted.whole(labels, counts.admitted);
    }
    let waiting = sheet.gauge(
        "holdfast_waiting_commands",
        "Commands that await admission.",
    );
    for (labels, counts) in &all {
        waiting.whole(labels, counts.waiting);
    }
    let stalled = sheet.counter(
        "holdfast_stalled_commands",
        "Commands refused because no work ahead of them finished.",
    );
    for (labels, counts) in &all {
        stalled.whole(labels, counts.stalled);
    }
    let refused = sheet.counter(
        "holdfast_refused_commands",
        "Commands refused for overload.",
    );
    for (labels, counts) in &all {
        refused.whole(labels, counts.refused);
    }
    let account = usage.account();
    refused.whole(&[("work", MEMORY)], account.refused());

    let charged = sheet.gauge("holdfast_charged_memory_bytes", "Memory held for clients.");
    for (of, name) in Use::ALL {
        charged.whole(&[("use", name)], account.used_for(of));
    }
    sheet
        .gauge(
            "holdfast_charged_memory_limit_bytes",
            "Limit for charged memory.",
        )
        .whole(&[], account.limit());
    sheet
        .gauge(
            "holdfast_waiting_charges",
            "Connections and commands that wait for memory.",
        )
        .whole(&[], account.waiting());
}

//! The metrics of the process, most under the names that all exporters use.

use super::sheet::Sheet;
use crate::subject::Subject;
use std::time::Duration;
use world::net::credentials::installed_tls;
use world::{memory, process};

pub(super) fn add(sheet: &mut Sheet, subject: &Subject) {
    let started = Duration::from_millis(subject.started_ms.max(0) as u64);
    sheet
        .gauge("process_start_time_seconds", "When it started, since 1970.")
        .seconds(&[], started);
    if let Some((user, system)) = process::cpu() {
        sheet
            .counter("process_cpu_seconds", "Processor time.")
            .seconds(&[], user + system);
    }
    if let Some(tls) = installed_tls()
        && let Some(chain_ends) = tls.chain_ends()
    {
        let name = "holdfast_tls_certificate_end_timestamp_seconds";
        sheet
            .gauge(name, "When its chain of certificates ends, since 1970.")
            .whole(&[], chain_ends.min(tls.authority_ends()));
    }
    let known = [
        (
            "process_resident_memory_bytes",
            "Resident memory.",
            memory::resident(),
        ),
        (
            "process_open_fds",
            "Open files and sockets.",
            process::open_files(),
        ),
        (
            "process_max_fds",
            "Their limit.",
            process::most_open_files(),
        ),
        (
            "holdfast_memory_available_bytes",
            "Memory of the container or the machine.",
            memory::available(),
        ),
    ];
    for (name, help, value) in known {
        if let Some(value) = value {
            sheet.gauge(name, help).whole(&[], value);
        }
    }
}

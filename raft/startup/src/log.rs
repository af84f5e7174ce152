//! A server's log on standard error. Logging never fails and never stops the server.
//!
//! A thread writes the lines. Whoever logs waits until the line is written, so a server that is
//! killed loses none. If standard error takes nothing for [`TIMEOUT`] (a pipe that nobody reads, a
//! disk that hangs), nobody waits until it has caught up. Lines that cannot be written are counted,
//! and the count is logged before the next line that can.

use std::collections::VecDeque;
use std::io::{self, IsTerminal, Write};
use std::sync::{Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use world::sync::lock;

/// Longest wait for a line to be written.
const TIMEOUT: Duration = Duration::from_millis(50);

/// Longest wait for the last words of a process.
const LAST_TIMEOUT: Duration = Duration::from_secs(3);

/// Bytes of lines that wait to be written. Further lines are dropped and counted.
const MAX_WAITING: usize = 256 << 10;

/// The form of a log's lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// For people
    Text,
    /// An object per line
    Json,
}

static FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// Chooses the form of all that this process logs, the error with which it ends included. Call it
/// once, before [`init_tracing`].
pub fn set_log_format(format: LogFormat) {
    let _ = FORMAT.set(format);
}

fn is_json() -> bool {
    FORMAT.get() == Some(&LogFormat::Json)
}

/// Logs to standard error at the levels that `RUST_LOG` sets; `info` by default. Returns an error
/// when `RUST_LOG` is malformed.
pub fn init_tracing() -> Result<(), String> {
    let filter = match std::env::var("RUST_LOG") {
        Ok(text) if !text.is_empty() => EnvFilter::try_new(&text).map_err(|error| {
            format!("RUST_LOG={text:?}: {error}; expected levels such as info or raft=debug,info")
        })?,
        _ => EnvFilter::new("info"),
    };
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        // No colour codes in files.
        .with_ansi(io::stderr().is_terminal() && !is_json())
        // They would be reported with `eprintln!`, which panics when it cannot write.
        .log_internal_errors(false)
        .with_writer(|| Line);
    let _ = match is_json() {
        // The fields stay in an object of their own: some are named `level` or `target`.
        true => log.json().with_span_list(false).try_init(),
        false => log.try_init(),
    };
    Ok(())
}

/// Writes why the process ends, after all that was logged before.
pub(crate) fn last_words(text: &str) {
    submit(own_line("ERROR", text).as_bytes(), true);
}

/// A line that does not pass through `tracing`, so that no filter drops it.
fn own_line(level: &str, text: &str) -> String {
    if !is_json() {
        return format!("{text}\n");
    }
    let mut timestamp = String::new();
    let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
    let line = serde_json::json!({
        "timestamp": timestamp,
        "level": level,
        "fields": { "message": text },
        "target": module_path!(),
    });
    format!("{line}\n")
}

/// Takes one whole line of the log in each write.
struct Line;

impl Write for Line {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        submit(line, false);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// Bytes of these lines and of the one that is being written.
    bytes: usize,
    /// Lines that were dropped and are not reported yet.
    lost: u64,
    /// A wait has timed out, and the queue has not been empty since.
    stalled: bool,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue {
    lines: VecDeque::new(),
    bytes: 0,
    lost: 0,
    stalled: false,
});

/// Signals every change of [`QUEUE`].
static CHANGED: Condvar = Condvar::new();

fn submit(line: &[u8], is_last: bool) {
    static HAS_THREAD: OnceLock<bool> = OnceLock::new();
    let start = || {
        let thread = std::thread::Builder::new().name("log".into());
        thread.spawn(write_lines).is_ok()
    };
    if world::testing::SIMULATED || !HAS_THREAD.get_or_init(start) {
        let _ = io::stderr().write_all(line);
        return;
    }
    let mut queue = lock(&QUEUE);
    if queue.bytes >= MAX_WAITING && !is_last {
        queue.lost += 1;
        return;
    }
    queue.bytes += line.len();
    queue.lines.push_back(line.to_vec());
    CHANGED.notify_all();
    let timeout = match (is_last, queue.stalled) {
        (true, _) => LAST_TIMEOUT,
        (false, false) => TIMEOUT,
        (false, true) => return,
    };
    let waited = CHANGED.wait_timeout_while(queue, timeout, |queue| queue.bytes > 0);
    let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
    queue.stalled = queue.bytes > 0;
}

fn write_lines() {
    loop {
        let waited = CHANGED.wait_while(lock(&QUEUE), |queue| queue.lines.is_empty());
        let mut queue = waited.unwrap_or_else(PoisonError::into_inner);
        let line = queue.lines.pop_front().unwrap_or_default();
        let lost = std::mem::take(&mut queue.lost);
        drop(queue);
        let notice = match lost {
            0 => String::new(),
            _ => own_line(
                "WARN",
                &format!("{lost} lines of this log could not be written"),
            ),
        };
        let written = io::stderr().write_all(&[notice.as_bytes(), &line].concat());
        let mut queue = lock(&QUEUE);
        if written.is_err() {
            queue.lost += lost + 1;
        }
        queue.bytes -= line.len();
        queue.stalled &= queue.bytes > 0;
        CHANGED.notify_all();
    }
}

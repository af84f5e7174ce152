//! Shared by the server binaries: parsing of flags, logging, the runtime, shutdown and health
//! checks.
//!
//! A server's `main` parses its flags ([`parse`]) and runs its program ([`run`]). The program sets
//! up logs ([`init_tracing`]) and serves until [`shutdown`] resolves. Exit codes: 0 for success, 1
//! for an error, 2 for wrong flags, 101 for a panic. All errors go to standard error and say what
//! was expected.

mod config;
mod flags;
mod listen;
mod log;
mod memory;
mod security;
mod site;
mod units;

pub use flags::{
    Addresses, Peers, items, parse, parse_address, parse_id, parse_memory, parse_total_memory,
    place, within, without_empty_variables,
};
pub use listen::{
    all_interfaces_host, names_loopback, parse_listen, warn_of_wildcards, wildcard_hint,
};
pub use log::{LogFormat, init_tracing, set_log_format};
pub use memory::{memory, tune_allocator};
pub use security::{TlsFlags, is_loopback, modes, watch_tls};
pub use site::{SiteFlags, parse_name};
pub use units::{parse_duration, parse_redis_timeout, parse_size, parse_socket_mode};

use bytes::Bytes;
use raft_api::ReplicaStatus;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use world::net::credentials::installed_tls;
use world::net::tls::Tls;
use world::net::{Hello, Limits, Link};

/// Threads that run a server's tasks: one for the Raft task and one for all else. More do not help,
/// because disk work and the connections of Redis clients have other threads.
const WORKERS: usize = 2;

/// On machines with fewer cores, a single thread runs a server's tasks. There, handing work from
/// thread to thread costs more than a second thread gains.
const MULTI_THREAD_CORES: usize = 4;

/// More threads for connections would only wait for those that run the tasks.
const MAX_IO_THREADS: usize = 8;

/// Begins the last line of a server that fails. `kvctl up` finds the reason by it.
pub const ERROR_PREFIX: &str = "error: ";

/// Exit code after a panic: that of any Rust program whose main thread panics.
const PANICKED: i32 = 101;

/// Time that a health check waits for its answer.
const HEALTH_DEADLINE: Duration = Duration::from_secs(3);

/// The network limits for a server in this process.
///
/// `clients` replaces the number of clients that it serves at once.
///
/// Raises the process's limit of open files as far as the system allows. If that is too low for
/// this number of connections besides the server's own files, the server accepts fewer, and a
/// warning says so. If it is too low for [`LEAST_CONNECTIONS`](world::net::LEAST_CONNECTIONS), the
/// error says how many files are needed.
pub fn limits(mut limits: Limits, clients: Option<usize>) -> Result<Limits, String> {
    limits.max_connections = clients.unwrap_or(limits.max_connections);
    let Some(open_files) = world::files::allow_open_files() else {
        return Ok(limits);
    };
    let wanted = limits.max_connections;
    let limits = limits.within(open_files).map_err(|needed| {
        format!(
            "this process may have {open_files} files open, and a server needs {needed}: raise the \
             limit (ulimit -n)"
        )
    })?;
    let connections = limits.max_connections;
    if connections < wanted {
        tracing::warn!(
            open_files,
            wanted,
            connections,
            "fewer clients than --max-clients can be served at once: the limit of open files is too low"
        );
    }
    Ok(limits)
}

/// The files that a server with these limits may keep open besides those that it needs.
pub fn spare_files(limits: &Limits) -> usize {
    /// More than a server's own files and the connections of its HTTP port.
    const OTHERS: usize = 1024;
    /// As many as a large state has.
    const MOST: usize = 2048;
    let open_files = world::files::allow_open_files().unwrap_or(u64::MAX);
    let needed = (limits.max_connections).saturating_add(limits.reserve + OTHERS);
    open_files.saturating_sub(needed as u64).min(MOST as u64) as usize
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// The usual number of [threads for connections](world::threads) on this machine.
pub fn io_threads() -> usize {
    match cores() {
        ..MULTI_THREAD_CORES => 0,
        cores => (cores / 2).min(MAX_IO_THREADS),
    }
}

/// Runs a program to its end on a new runtime and returns its exit code: 0, or 1 after printing its
/// error to standard error. From now on a panic in any task or thread ends the process.
pub fn run<E: Display>(program: impl Future<Output = Result<(), E>>) -> i32 {
    exit_on_panic();
    world::signal::prepare();
    let mut builder = if cores() < MULTI_THREAD_CORES {
        tokio::runtime::Builder::new_current_thread()
    } else {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(WORKERS);
        builder
    };
    let runtime = match builder.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(format_args!("cannot start the runtime: {error}")),
    };
    let result = runtime.block_on(program);
    // Dropping the runtime would wait for its threads, and one may be blocked reading standard
    // input.
    std::mem::forget(runtime);
    match result {
        Ok(()) => 0,
        Err(error) => fail(error),
    }
}

/// A server that has lost a task would look healthy and do part of its work. One that exits is
/// started again, and its group serves meanwhile.
fn exit_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        if world::panic::is_contained() {
            return;
        }
        let trace = Backtrace::capture();
        if trace.status() == BacktraceStatus::Captured {
            log::last_words(&trace.to_string());
        }
        log::last_words(&format!("{ERROR_PREFIX}{panic}").replace('\n', " "));
        std::process::exit(PANICKED);
    }));
}

/// Prints an error to standard error and returns the exit code 1.
pub fn fail(error: impl Display) -> i32 {
    // Standard error may be closed. The exit code still reports the failure.
    log::last_words(&format!("{ERROR_PREFIX}{error}"));
    1
}

/// Resolves when a command should end that has something to clean up first: at SIGTERM, SIGINT or
/// SIGQUIT, and when its terminal hangs up.
pub fn interruption() -> Result<impl Future<Output = ()> + Send + 'static, String> {
    world::signal::termination().map_err(|e| format!("cannot wait for signals: {e}"))
}

/// Resolves when a service should end: at SIGTERM, SIGINT or SIGQUIT and, if `with_stdin`, when
/// standard input ends. The latter happens when the parent process is gone, however it died. From
/// this call on, the process ignores SIGHUP, SIGUSR1 and SIGUSR2.
pub fn shutdown(with_stdin: bool) -> Result<impl Future<Output = ()> + Send + 'static, String> {
    world::signal::prepare_service();
    let signal = interruption()?;
    Ok(async move {
        tokio::select! {
            biased;
            () = signal => {}
            () = stdin_ended(), if with_stdin => {}
        }
    })
}

async fn stdin_ended() {
    let mut stdin = tokio::io::stdin();
    let mut scratch = [0; 256];
    while !matches!(stdin.read(&mut scratch).await, Ok(0) | Err(_)) {}
}

/// Asks the server that listens on `listen` on this machine for its status, for a health check.
///
/// `channel` and `status` are the protocol and the encoded request. Returns the encoded answer.
pub async fn health(listen: &str, channel: u8, status: Bytes) -> Result<Bytes, String> {
    let mut errors = Vec::new();
    let hello = || {
        let mut hello = Hello::operator();
        hello.credentials.tls = installed_tls().map(Tls::to_itself);
        hello
    };
    for target in listen::from_this_machine(listen) {
        let link = Link::new(
            target,
            Limits::default(),
            Arc::new(hello),
            Arc::new(|_: &Hello| Ok(())),
        );
        let began = world::clock::now();
        match link.call(channel, status.clone(), HEALTH_DEADLINE).await {
            Ok(answer) => return Ok(answer),
            Err(error) => errors.push(error.to_string()),
        }
        // A server is there, and hangs.
        if world::clock::now().duration_since(began) >= HEALTH_DEADLINE / 4 {
            break;
        }
    }
    Err(errors.join("; "))
}

/// Whether a member is ready: it knows the group's leader. The error says why not.
pub fn ready(status: &ReplicaStatus) -> Result<(), String> {
    match (status.leader, &status.not_voting) {
        (Some(_), _) => Ok(()),
        (None, Some(why)) => Err(format!(
            "no leader is known; this member does not vote: {why}"
        )),
        (None, None) => Err("no leader is known: a majority of the members must run".into()),
    }
}

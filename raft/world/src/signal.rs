//! What signals do to a program.
//!
//! | signal | a command | a service |
//! |---|---|---|
//! | SIGTERM, SIGINT, SIGQUIT | ends | ends |
//! | SIGHUP, SIGUSR1, SIGUSR2 | ends | goes on |
//! | SIGXFSZ, SIGPIPE | the write fails | the write fails |
//!
//! A program that has something to finish before it ends waits for [`termination`]. The simulation
//! has only one signal, madsim's Ctrl-C of a node.

pub use system::{exec, prepare, prepare_service, termination};

#[cfg(not(madsim))]
mod system {
    use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGXFSZ};
    use nix::sys::signal::{SigSet, Signal};
    use signal_hook::flag;
    use std::future::poll_fn;
    use std::io;
    use std::os::unix::process::CommandExt;
    use std::process::Command;
    use std::sync::Once;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Poll;
    use tokio::signal::unix::{SignalKind, signal};

    /// The signals that ask a program to end.
    const STOPPING: [Signal; 3] = [SIGTERM, SIGINT, SIGQUIT];

    /// The signals that ask other daemons to read their settings or to open their logs again.
    const RELOADING: [Signal; 3] = [SIGHUP, SIGUSR1, SIGUSR2];

    const CATCHABLE: &str = "only SIGKILL, SIGSTOP and faults can have no handler";

    /// Nobody waits for [`termination`] yet.
    static ENDS_AT_ONCE: AtomicBool = AtomicBool::new(true);

    static SERVICE: Once = Once::new();

    /// Sets up the signals of any program. Call it on the main thread, before there are others.
    /// Further calls change nothing.
    pub fn prepare() {
        static PREPARED: Once = Once::new();
        PREPARED.call_once(|| {
            ignore(SIGXFSZ);
            // The kernel drops the signals for which the first process of a container has no
            // handler. The exit code is the one that a shell reports for death by the signal.
            if std::process::id() == 1 {
                for number in STOPPING.map(|signal| signal as i32) {
                    flag::register_conditional_shutdown(number, 128 + number, &ENDS_AT_ONCE)
                        .expect(CATCHABLE);
                }
            }
            let _ = deferred().thread_unblock();
        });
    }

    /// Like [`prepare`], for a program that outlives its terminal. A command can become a service
    /// at any time before it waits for [`termination`].
    pub fn prepare_service() {
        SERVICE.call_once(|| RELOADING.into_iter().for_each(ignore));
        prepare();
    }

    /// Intercepts SIGTERM, SIGINT and SIGQUIT, and in a command also SIGHUP: from this call on they
    /// do not kill the process, and the returned future resolves at the first of them.
    pub fn termination() -> io::Result<impl Future<Output = ()> + Send + 'static> {
        let hangup = (!SERVICE.is_completed() && is_hangup_heeded()).then_some(SIGHUP);
        let mut streams = Vec::new();
        for heeded in STOPPING.into_iter().chain(hangup) {
            streams.push(signal(SignalKind::from_raw(heeded as i32))?);
        }
        ENDS_AT_ONCE.store(false, Ordering::SeqCst);
        Ok(poll_fn(move |cx| {
            match streams.iter_mut().any(|one| one.poll_recv(cx).is_ready()) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        }))
    }

    /// Replaces this program with one that calls [`prepare`]. Handlers do not survive that, so
    /// signals stay pending until the new program has its own. Returns only if it fails.
    pub fn exec(command: &mut Command) -> io::Error {
        let _ = deferred().thread_block();
        let error = command.exec();
        let _ = deferred().thread_unblock();
        error
    }

    /// The signals that [`exec`] blocks, and [`prepare`] unblocks.
    fn deferred() -> SigSet {
        STOPPING.into_iter().chain(RELOADING).collect()
    }

    /// Installs a handler without an effect. Unlike `SIG_IGN`, child processes do not inherit it.
    fn ignore(signal: Signal) {
        static UNREAD: AtomicBool = AtomicBool::new(false);
        flag::register(signal as i32, &UNREAD).expect(CATCHABLE);
    }

    /// Whether SIGHUP is known not to be ignored. Under `nohup` it is, and a handler would undo
    /// that.
    fn is_hangup_heeded() -> bool {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        ignored.is_some_and(|mask| mask & 1 == 0)
    }
}

#[cfg(madsim)]
mod system {
    use std::io;
    use std::process::Command;

    /// A simulated node needs no handlers.
    pub fn prepare() {}

    /// A simulated node has no terminal.
    pub fn prepare_service() {}

    /// Resolves at madsim's Ctrl-C of the node.
    pub fn termination() -> io::Result<impl Future<Output = ()> + Send + 'static> {
        Ok(async {
            let _ = tokio::signal::ctrl_c().await;
        })
    }

    /// A simulated node cannot become another program.
    pub fn exec(_: &mut Command) -> io::Error {
        io::ErrorKind::Unsupported.into()
    }
}

//! The operating system's request to terminate.

use std::future::Future;
use std::io;

/// Intercepts SIGTERM, SIGINT (Ctrl-C) and SIGHUP: from this call on they do not kill the process,
/// and the returned future resolves at the first of them. In simulation it resolves at madsim's
/// Ctrl-C of the node.
pub fn termination() -> io::Result<impl Future<Output = ()> + Send + 'static> {
    #[cfg(all(unix, not(madsim)))]
    {
        use tokio::signal::unix::{SignalKind, signal};
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let hangup = is_hangup_heeded().then(|| signal(SignalKind::hangup()));
        let mut hangup = hangup.transpose()?;
        Ok(async move {
            tokio::select! {
                biased;
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                Some(()) = async { hangup.as_mut()?.recv().await } => {}
            }
        })
    }
    #[cfg(not(all(unix, not(madsim))))]
    Ok(async {
        let _ = tokio::signal::ctrl_c().await;
    })
}

/// Whether SIGHUP is known not to be ignored. Under `nohup` it is, and a handler would undo that.
#[cfg(all(unix, not(madsim)))]
fn is_hangup_heeded() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    ignored.is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & 1 == 0))
}

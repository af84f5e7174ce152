//! Further threads for the connections of a server, each with a runtime and sockets of its own.
//!
//! A task that a connection [spawns](crate::sync::spawn) runs where the server's other tasks do.
//! The simulation has one thread, so there all run on that.

use crate::net::socket::Socket;
use crate::run_queue::RunQueue;
use std::io;
use tokio::task::AbortHandle;

#[cfg(not(madsim))]
use {
    crate::sync::MAIN,
    std::sync::Arc,
    std::sync::atomic::{AtomicUsize, Ordering::Relaxed},
    tokio::runtime::{Builder, Handle},
    tokio::sync::oneshot,
};

/// They end with the last clone, and so do their connections. By default there are none.
#[derive(Clone, Default)]
pub struct Threads {
    #[cfg(not(madsim))]
    all: Arc<[(Handle, oneshot::Sender<()>)]>,
    #[cfg(not(madsim))]
    turns: Arc<AtomicUsize>,
}

#[cfg(not(madsim))]
impl Threads {
    /// Starts so many, named `io-1` and so on.
    ///
    /// # Errors
    /// The system refuses a thread or a file.
    pub fn start(count: usize) -> io::Result<Threads> {
        let start = |number| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let (main, own) = (Handle::current(), runtime.handle().clone());
            let (lives, ends) = oneshot::channel();
            let thread = std::thread::Builder::new().name(format!("io-{number}"));
            thread.spawn(move || {
                MAIN.with(|known| known.set(main))
                    .expect("the thread is new");
                let _ = runtime.block_on(ends);
            })?;
            Ok((own, lives))
        };
        Ok(Threads {
            all: (1..=count).map(start).collect::<io::Result<_>>()?,
            turns: Arc::default(),
        })
    }

    /// Serves a socket on the thread whose turn it is. Without threads, it is served in `queue`.
    pub(crate) fn serve<F>(
        &self,
        socket: Socket,
        queue: &RunQueue,
        serve: impl FnOnce(Socket) -> F,
    ) -> AbortHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Some(turn) = self.turns.fetch_add(1, Relaxed).checked_rem(self.all.len()) else {
            return crate::sync::spawn(queue.run(serve(socket))).abort_handle();
        };
        let _entered = self.all[turn].0.enter();
        // A socket that cannot be moved is closed, as one that cannot be accepted.
        let task: crate::Boxed<'static, ()> = match socket.into_std().and_then(Socket::from_std) {
            Ok(socket) => Box::pin(serve(socket)),
            Err(_) => Box::pin(async {}),
        };
        tokio::spawn(task).abort_handle()
    }
}

#[cfg(madsim)]
impl Threads {
    /// Starts none.
    ///
    /// # Errors
    /// None.
    pub fn start(_: usize) -> io::Result<Threads> {
        Ok(Threads {})
    }

    pub(crate) fn serve<F>(
        &self,
        socket: Socket,
        queue: &RunQueue,
        serve: impl FnOnce(Socket) -> F,
    ) -> AbortHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        crate::sync::spawn(queue.run(serve(socket))).abort_handle()
    }
}

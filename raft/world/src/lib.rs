//! Everything a Holdfast server needs from its machine: network, disk, clock and random numbers.
//!
//! Servers are written once and run in two worlds. In production this crate is a thin layer over
//! tokio and the file system. In simulation a whole cluster runs on one thread, with virtual time,
//! a simulated network and simulated disks, and one seed decides everything that happens. A failure
//! found by simulation replays exactly.
//!
//! This is the only production crate that knows which world it runs in. All others do their I/O
//! through it, read time from [`clock`], and contain no `cfg(madsim)`.
//!
//! # The two worlds
//!
//! | | production | simulation |
//! |---|---|---|
//! | build | `cargo build` | `RUSTFLAGS="--cfg madsim" cargo build` |
//! | runtime | tokio | madsim: one thread, virtual time |
//! | network | TCP | simulated TCP; the harness cuts links and judges frames ([`net::inject`]) |
//! | disk | [`disk::Disk::real`] | [`disk::SimDisk::disk`] |
//! | blocking work | a thread of the blocking pool | inline, with a drawn latency |
//! | clock | the machine's monotonic clock | a clock per node, which may drift and jump |
//! | random numbers | the operating system's | drawn from the seed |
//! | trace events | compiled to nothing | delivered to the harness ([`observe()`]) |
//!
//! The switch is the compiler flag `--cfg madsim`. The workspace's `tokio` dependency is the
//! package `madsim-tokio`: it re-exports the real tokio without the flag, and madsim's simulated
//! one with it. The disk is the exception: a `Disk` is real or simulated by how it was made, in
//! either build, so plain unit tests can fail the power of a [`disk::SimDisk`] too.
//!
//! # Modules
//!
//! | module | provides |
//! |---|---|
//! | [`net`] | requests, replies and one-way mail as frames over TCP; limits per server |
//! | [`account`], [`admission`] | the memory for clients; limits on the work under way |
//! | [`disk`] | one directory tree of files; explicit syncs; blocking jobs; the simulated disk |
//! | [`clock`] | monotonic time, sleeps and timeouts |
//! | [`random`], [`rng`] | unpredictable numbers; a reproducible generator for tests |
//! | [`observe`](mod@observe) | events, coverage marks, checks and fault sites for the simulation |
//! | [`codec`] | plain data to bytes and back (postcard) |
//! | [`memory`], [`files`], [`signal`] | the process's memory, open files and signals |
//! | [`process`] | its processor time and its open files, for metrics |
//! | [`sync`], [`fair_gate`] | locks; waiting first come, first served |
//! | [`text`] | the text of files that people have saved |
//! | [`threads`] | further threads for connections |
//! | [`log_backoff`] | warnings about a lasting condition at growing intervals |
//! | [`panic`](mod@panic) | turns the panics of foreign code into errors |
//! | [`testing`] | runs one test body in either world |
//!
//! # Frames
//!
//! All traffic between servers and clients consists of frames with a 28-byte header. Numbers are
//! little-endian.
//!
//! ```text
//!  0      1      2         3       4        8            16            20       24      28
//! ┌──────┬──────┬─────────┬───────┬────────┬────────────┬─────────────┬────────┬───────┬────────┐
//! │ f2   │ kind │ channel │ flags │ length │ request id │ deadline ms │ crc32  │ crc32 │ body   │
//! │ u8   │ u8   │ u8      │ u8, 0 │ u32    │ u64        │ u32         │ header │ body  │ length │
//! └──────┴──────┴─────────┴───────┴────────┴────────────┴─────────────┴────────┴───────┴────────┘
//! ```
//!
//! The first byte is a mark (`f`) and the version of this format (`2`). The header's checksum
//! covers the 20 bytes before it. It is checked before the length is used: a damaged length would
//! make the reader wait for bytes that never come. [`net`] describes the conversation on a
//! connection.
//!
//! # Limits
//!
//! A server bounds what its peers can make it hold. [`net::Limits`] lists every limit; the
//! defaults:
//!
//! | what | limit | beyond it |
//! |---|---|---|
//! | body of a frame | 10 MiB | not sent; the receiver closes the connection |
//! | connections of clients | 10 000 | refused at the hello |
//! | further connections | 512 | for other servers, for operators, and for hellos |
//! | requests in service per connection | 4096, or 64 MiB | the socket is not read |
//! | memory for all connections | 128 MiB | requests wait, first come, first served |
//! | memory for those of stream ports | as much again | the same; see [`net::Memory`] |
//! | time for a frame to arrive | 10 s; 1 s when memory is short | the connection is closed |
//!
//! # What a sync guarantees
//!
//! - A write is visible at once. It is durable after [`disk::File::sync_data`] returns `Ok`.
//! - A created, renamed or removed name is durable after [`disk::Disk::sync_dir`] of its directory.
//!   Syncing a file does not make its name durable.
//! - After a failed sync, nothing written since the last successful one is known to be durable, and
//!   the next sync may return `Ok` without having written it. This is how Linux behaves. A caller
//!   must not retry the sync; it must write the data again or give up.
//!
//! The simulated disk uses all the freedom that these rules leave. A power failure keeps a random
//! part of what was not synced, in sectors of 512 bytes, and each unsynced name change survives or
//! not on its own. On request the disk also fails operations, runs full, stalls, flips bits, and
//! loses or misdirects acknowledged writes.
//!
//! ```
//! use world::disk::{Open, SimDisk, SimDiskOptions};
//!
//! let machine = SimDisk::new("node-1", 7, SimDiskOptions::default());
//! let disk = machine.disk();
//! let log = disk.open("log", Open::CreateNew)?;
//! log.write_all_at(b"entry", 0)?;
//! log.sync_data()?;
//! disk.sync_dir("")?;
//!
//! machine.power_fail();
//!
//! assert_eq!(machine.disk().read("log", 100)?, b"entry");
//! // Handles from before the failure are dead: a late write of the old process changes nothing.
//! assert!(log.write_all_at(b"late", 0).is_err());
//! # Ok::<(), std::io::Error>(())
//! ```
//!
//! # Caveats
//!
//! - Without [`net::tls`], connections are in plain text and every hello is believed.
//! - The real disk needs Unix. Memory limits are read on Linux only.
//! - The simulated socket has bounded buffers only when both ends come from
//!   [`net::socket::prepare`]. It has no options, and is never reset for unread bytes.
//! - Servers measure time with [`clock`], not with `tokio::time`, or a simulated node's clock could
//!   not drift.

pub mod account;
pub mod admission;
pub mod clock;
pub mod codec;
pub mod disk;
pub mod fair_gate;
pub mod files;
pub mod glob;
#[cfg(madsim)]
mod interleave;
pub mod log_backoff;
pub mod machine;
pub mod memory;
pub mod net;
pub mod observe;
pub mod panic;
pub mod process;
pub mod random;
pub mod rng;
mod run_queue;
pub mod signal;
pub mod sync;
pub mod testing;
pub mod text;
pub mod threads;

pub use observe::{Event, Site, observe};

/// What the entry point of a crate returns in place of being an `async fn`. The body of an
/// `async fn` is compiled again in every crate that awaits it; behind a box it is compiled once.
pub type Boxed<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

//! Sizes every cache and queue of a server from one figure: the memory that it may use.
//!
//! The defaults of [`Options`] are those for [`AMPLE_MEMORY`]. With less, each shrinks in
//! proportion. Together they then take about half of the memory; the rest is for the program, for
//! what the allocator keeps, and for the copies of a long value on its way. With much more, the
//! state is flushed less often.
//!
//! Nothing here changes what a server accepts or stores, so members of one group may differ.

use super::Options;

/// Memory in bytes from which on the caches and queues have their full sizes.
const AMPLE_MEMORY: u64 = 1 << 30;

/// For each multiple of this memory, as much log again lies between two flushes. A start applies
/// that log again.
const MEMORY_PER_LOG: u64 = 4 << 30;
/// The log between two flushes is at most so many times the usual.
const MAX_LOG_FACTOR: u64 = 4;

/// The overlays grow with it, up to this factor. The first scan of one sorts all its keys, and
/// nothing is applied meanwhile.
const LARGER_OVERLAY: usize = 2;

/// Least memory in bytes with which a server starts.
pub const LEAST_MEMORY: u64 = 128 << 20;

/// The cache of indexes and filters gets the memory divided by this.
pub const INDEX_DIVISOR: u64 = 4;

/// Most bytes of flushed rows that stay in memory: two full overlays.
const MAX_CACHE: u64 = 80 << 20;

/// Bytes of memory for each client that may connect. An idle one takes a small part of it.
const PER_CLIENT: u64 = 64 << 10;

/// One long request gets the memory divided by this. A machine with 4 GiB reports a little less,
/// and still gets all of [`MAX_LARGE_BYTES`].
const LARGE_DIVISOR: u64 = 7;
/// Most bytes for one long request.
const MAX_LARGE_BYTES: u64 = 512 << 20;

/// The [account](world::account) gets the memory divided by this.
const ACCOUNT_DIVISOR: u64 = 4;
/// Most bytes of the account.
const MAX_ACCOUNT_BYTES: u64 = 4 << 30;

/// The memory divided by this is left above the watermark, for the account's overdrafts.
const OVERDRAFT_DIVISOR: u64 = 4;
/// Least bytes that are left for the account's overdrafts.
const MIN_OVERDRAFT_BYTES: u64 = 56 << 20;

/// Bytes that a queue of frames holds beside the longest frame, so that heartbeats pass.
const BESIDE_A_FRAME: usize = 2 << 20;

impl Options {
    /// Changes the default sizes to those of a server that may use `memory` bytes. The error names
    /// [`LEAST_MEMORY`].
    ///
    /// `connections` replaces the share of [`Limits::memory`](world::net::Limits::memory). What it
    /// takes beyond that share is taken from the others, down to their least sizes.
    pub fn fit(mut self, memory: u64, connections: Option<usize>) -> Result<Options, String> {
        if memory < LEAST_MEMORY {
            return Err(format!(
                "{} MiB of memory (--memory, or what the container or machine has) are too little: \
                 a server needs at least {} MiB",
                memory >> 20,
                LEAST_MEMORY >> 20
            ));
        }
        let part = |full: u64, of: u64| full * (of.min(AMPLE_MEMORY) >> 20) / (AMPLE_MEMORY >> 20);
        let limits = &mut self.limits;
        let share = part(limits.memory as u64, memory);
        limits.memory = connections.unwrap_or(share as usize);
        limits.large_memory = (memory / LARGE_DIVISOR).min(MAX_LARGE_BYTES) as usize;
        limits.account = (memory / ACCOUNT_DIVISOR).min(MAX_ACCOUNT_BYTES) as usize;
        limits.watermark = memory - (memory / OVERDRAFT_DIVISOR).max(MIN_OVERDRAFT_BYTES);
        let clients = usize::try_from(memory / PER_CLIENT).unwrap_or(usize::MAX);
        limits.max_connections = limits.max_connections.min(clients);
        self.max_reply_bytes = limits.reply_budget();

        let beyond = (limits.memory as u64).saturating_sub(share);
        let rest = memory.saturating_sub(beyond).max(LEAST_MEMORY);
        let frame = limits.max_frame + BESIDE_A_FRAME;
        for (size, least) in [
            (&mut self.store.overlay_bytes, 0),
            (&mut self.store.overlay_limit, 0),
            (&mut self.cache_log_bytes, 0),
            (&mut self.max_uncommitted_bytes, 0),
            (&mut self.max_unapplied_bytes, 0),
            (&mut self.max_inflight_bytes, 0),
            (&mut limits.max_call_bytes, 0),
            // What does not fit into these two is dropped, however often it is sent.
            (&mut limits.send_queue, frame),
            (&mut self.max_mail_bytes, 2 * frame),
            // This is on disk, but a start reads it into memory.
            (&mut self.flush_log_bytes, 0),
            (&mut self.max_unflushed_bytes, 0),
        ] {
            *size = (part(*size as u64, rest) as usize).max(least);
        }
        self.store.index_bytes = usize::try_from(rest / INDEX_DIVISOR).unwrap_or(usize::MAX);
        let log = (rest / MEMORY_PER_LOG).clamp(1, MAX_LOG_FACTOR) as usize;
        let overlay = log.min(LARGER_OVERLAY);
        self.flush_log_bytes *= log;
        self.max_unflushed_bytes *= log;
        self.store.overlay_bytes *= overlay;
        self.store.overlay_limit *= overlay;
        let cache = (rest.saturating_sub(AMPLE_MEMORY) / 8).min(MAX_CACHE);
        self.store.cache_bytes = overlay * cache as usize;
        // A start reads these too. Segments stay as long as that allows, because writes wait for
        // the two syncs and the rename that begin one.
        self.log.recover_bytes = part(self.log.recover_bytes, rest);
        self.log.segment_bytes = self.log.segment_bytes.min(self.log.recover_bytes);
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn defaults() -> Options {
        Options::new(1, 1, [(1, "a:1".into())].into())
    }

    fn sizes(options: &Options) -> [u64; 14] {
        let (store, limits) = (&options.store, &options.limits);
        [
            store.overlay_bytes,
            store.overlay_limit,
            options.cache_log_bytes,
            options.max_uncommitted_bytes,
            options.max_unapplied_bytes,
            options.max_inflight_bytes,
            options.max_mail_bytes,
            options.max_unflushed_bytes,
            options.max_reply_bytes,
            options.log.recover_bytes as usize,
            limits.memory,
            limits.send_queue,
            limits.max_call_bytes,
            limits.max_connections,
        ]
        .map(|size| size as u64)
    }

    fn fitted(memory: u64, connections: Option<usize>) -> Options {
        defaults().fit(memory, connections).expect("enough")
    }

    #[test]
    fn a_large_machine_has_the_defaults() {
        for memory in [AMPLE_MEMORY, 7 << 30] {
            assert_eq!(sizes(&fitted(memory, None)), sizes(&defaults()));
        }
    }

    #[test]
    fn a_larger_one_flushes_less_often_up_to_a_limit() {
        let in_mib = |memory| {
            let options = fitted(memory, None);
            let store = &options.store;
            [
                store.overlay_bytes,
                store.cache_bytes,
                options.flush_log_bytes,
            ]
            .map(|size| size >> 20)
        };
        assert_eq!(in_mib(4 << 30), [32, 80, 48]);
        assert_eq!(in_mib(8 << 30), [64, 160, 96]);
        assert_eq!(in_mib(16 << 30), [64, 160, 192]);
        assert_eq!(in_mib(u64::MAX), in_mib(16 << 30));
    }

    #[test]
    fn every_size_shrinks_with_the_memory_and_the_longest_command_stays() {
        let mut above = sizes(&defaults());
        for mib in (128..1024).rev() {
            let options = fitted(mib * MIB, None);
            let now = sizes(&options);
            assert!(now.iter().zip(above).all(|(now, above)| *now <= above));
            assert_eq!(options.max_command(), defaults().max_command());
            assert!(options.limits.send_queue > options.limits.max_frame);
            assert!(options.max_mail_bytes > options.limits.max_frame);
            above = now;
        }
        let in_mib = above[..13].iter().map(|size| size / MIB);
        let least = [4, 8, 1, 4, 8, 1, 24, 12, 4, 8, 16, 12, 8];
        assert_eq!(in_mib.collect::<Vec<_>>(), least);
    }

    #[test]
    fn too_little_memory_is_refused_with_the_minimum() {
        for memory in [0, 64 * MIB, LEAST_MEMORY - 1] {
            let error = defaults().fit(memory, None).err().expect("refused");
            assert!(error.contains("at least 128 MiB"), "{error}");
        }
    }

    #[test]
    fn memory_that_is_given_to_connections_is_taken_from_the_rest() {
        let options = fitted(512 * MIB, Some(320 << 20));
        assert_eq!(options.limits.memory, 320 << 20);
        assert_eq!(options.max_reply_bytes, 80 << 20);
        assert_eq!(options.store.overlay_bytes, 8 << 20);
        assert_eq!(
            fitted(128 * MIB, Some(1 << 30)).store.overlay_bytes,
            4 << 20
        );
        assert_eq!(fitted(4 << 30, Some(1 << 30)).store.overlay_bytes, 32 << 20);
    }
}

//! The code that a server has seen lately. What it lacks is read from the [library], linearizably:
//! a pool loads through one server, and calls through another.
//!
//! A server trusts its scripts while it has a [`Lease`], which it renews in the background as long
//! as it has any. A digest always names the same code, but the name of a function does not. So each
//! call of a function asks the library.

use super::lease::{Counters, Lease};
use super::library::{self, EVICTED, FLUSHED, FUNCTIONS, SCRIPTS};
use crate::redis::command_context::{CommandContext, ReadFailure};
use bytes::Bytes;
use kv_redis::{Op, Reply};
use kv_script::Code;
use kv_script::stored::{Function, function_field, library_field};
use kv_thresholds::Threshold;
use lru::LruCache;
use std::convert::Infallible;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use world::clock::{Duration, Instant, now, sleep, sleep_until, timeout};
use world::sync::lock;
use xxhash_rust::xxh3::xxh3_64;

/// Longest time for which a script waits for the library without needing it.
pub(super) const MAX_WAIT: Duration = Duration::from_millis(500);
/// After that, scripts leave the library alone for this long. Its group may be down.
pub(super) const RESPITE: Duration = Duration::from_secs(2);
/// For this long the library is taken to have a script that it had, even if it evicts scripts.
const KEPT: Duration = Duration::from_secs(1);
/// The number of functions whose last library is remembered. The least recently used goes.
const FUNCTION_NAMES: NonZeroUsize = NonZeroUsize::new(1024).expect("not zero");
/// The number of sources of `EVAL` whose digest is remembered. The least recently used goes.
const DIGESTS: NonZeroUsize = NonZeroUsize::new(1024).expect("not zero");

/// A function as the library has it.
#[derive(Clone)]
pub(super) struct Callable {
    /// It may write.
    pub(super) writes: bool,
    pub(super) library: Arc<Code>,
}

pub(super) struct Cache {
    max_bytes: usize,
    known: Mutex<Known>,
    /// Held by the command that asks for a lease.
    asking: tokio::sync::Mutex<()>,
    /// Tells [`Cache::renew`] of new code or a new lease.
    changed: Notify,
}

struct Known {
    /// By their digests, each with when the library was last known to have it.
    all: LruCache<String, (Arc<Code>, Option<Instant>)>,
    /// The sum of their weights.
    bytes: usize,
    /// The newest one, which may be over.
    lease: Option<Lease>,
    /// When the library has last not answered a command.
    silent: Option<Instant>,
    /// By the hash of a function's name: whether it could write at its last call, and the digest of
    /// its library. That is only a guess for the next call.
    functions: LruCache<u64, (bool, String)>,
    /// By a quick hash of a source, its digest. That is only a guess, since hashes may collide.
    digests: LruCache<u64, String>,
}

impl Known {
    fn is_trusted(&self, at: Instant) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.holds(at))
    }

    /// Whether the library is taken to have a script that it had at the time `seen`.
    fn is_stored(&self, seen: Option<Instant>, at: Instant) -> bool {
        let is_covered = |seen| (self.lease.as_ref()).is_some_and(|lease| lease.covers(seen, at));
        seen.is_some_and(|seen| at < seen + KEPT || is_covered(seen))
    }

    /// The code whose source has last had this hash.
    fn guess(&mut self, hash: u64) -> Option<Arc<Code>> {
        let (code, _) = self.all.peek(self.digests.get(&hash)?)?;
        Some(code.clone())
    }

    /// What the library has last said of flushes. `None`: it has never answered.
    fn flushed(&self) -> Option<Option<Bytes>> {
        Some(self.lease.as_ref()?.counters.flushed.clone())
    }

    fn clear(&mut self) {
        (self.all, self.bytes) = (LruCache::unbounded(), 0);
    }
}

fn weight(code: &Code) -> usize {
    256 + code.source.len()
}

impl Cache {
    /// For a server that may use `memory` bytes.
    pub(super) fn new(memory: u64) -> Cache {
        let known = Known {
            all: LruCache::unbounded(),
            bytes: 0,
            lease: None,
            silent: None,
            functions: LruCache::new(FUNCTION_NAMES),
            digests: LruCache::sparse(DIGESTS),
        };
        Cache {
            max_bytes: (2 * Threshold::ScriptBytes.get()).min((memory / 16) as usize),
            known: Mutex::new(known),
            asking: Default::default(),
            changed: Notify::new(),
        }
    }

    /// The script that `EVAL` has brought. One that is in the cache needs no SHA-1 and no copy.
    pub(super) fn code_of(&self, source: &[u8]) -> Result<Arc<Code>, Reply> {
        let hash = xxh3_64(source);
        let guess = lock(&self.known).guess(hash);
        if let Some(code) = guess.filter(|code| code.name.is_none() && code.source[..] == *source) {
            return Ok(code);
        }
        let code = Code::script(source)?;
        lock(&self.known).digests.put(hash, code.digest.clone());
        Ok(Arc::new(code))
    }

    /// Returns the code, and whether the library has it, as far as that is known now. `stored`:
    /// when a request began that has found the code in the library, or has put it there.
    pub(super) fn add(&self, code: Arc<Code>, stored: Option<Instant>) -> (Arc<Code>, bool) {
        let known = &mut *lock(&self.known);
        if let Some((code, seen)) = known.all.get_mut(&code.digest) {
            *seen = stored.max(*seen);
            let (code, seen) = (code.clone(), *seen);
            return (code, known.is_stored(seen, now()));
        }
        let Known { all, bytes, .. } = known;
        self.changed.notify_one();
        *bytes += weight(&code);
        all.put(code.digest.clone(), (code.clone(), stored));
        while *bytes > self.max_bytes
            && let Some((_, (oldest, _))) = all.pop_lru()
        {
            *bytes -= weight(&oldest);
        }
        world::check!(
            *bytes == all.iter().map(|(_, (code, _))| weight(code)).sum::<usize>()
                && *bytes <= self.max_bytes,
            "a server counts the scripts that it keeps, and keeps no more than it may"
        );
        (code, stored.is_some())
    }

    /// Whether the library has a script that it once had. Reading that adds nothing to the log.
    pub(super) async fn is_still_stored(&self, context: &CommandContext, code: &Arc<Code>) -> bool {
        let was_stored = matches!(lock(&self.known).all.peek(&code.digest), Some((_, Some(_))));
        let (digest, asked) = (code.digest.clone().into(), now());
        was_stored
            && matches!(field(context, SCRIPTS, digest).await, Ok(Some(_)))
            && self.add(code.clone(), Some(asked)).1
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.known).all.len()
    }

    pub(super) fn clear(&self) {
        lock(&self.known).clear();
    }

    fn get(&self, digest: &str) -> Option<Arc<Code>> {
        lock(&self.known)
            .all
            .get(digest)
            .map(|(code, _)| code.clone())
    }

    /// A script for which the library need not be asked now. `is_brought`: by `EVAL`, so the
    /// library has to get it.
    pub(super) fn at_once(&self, digest: &str, is_brought: bool, at: Instant) -> Option<Arc<Code>> {
        let mut known = lock(&self.known);
        known.is_trusted(at).then_some(())?;
        let (code, seen) = known.all.get(digest)?.clone();
        (code.name.is_none() && (!is_brought || known.is_stored(seen, at))).then_some(code)
    }

    /// Whether the library has not answered a moment ago.
    pub(super) fn is_cut_off(&self) -> bool {
        let silent = lock(&self.known).silent;
        silent.is_some_and(|at| at.elapsed() < RESPITE)
    }

    fn cut_off(&self) {
        lock(&self.known).silent = Some(now());
    }

    /// Forgets the scripts if they were flushed. Without an answer they stay: a digest means the
    /// same script whatever was flushed.
    pub(super) async fn refresh(&self, context: &CommandContext) {
        let called = now();
        let holds = || {
            let is_trusted = lock(&self.known).is_trusted(called);
            is_trusted || self.is_cut_off()
        };
        if holds() {
            return;
        }
        let _asking = self.asking.lock().await;
        if !holds() && !self.ask_for_lease(context).await {
            self.cut_off();
        }
    }

    /// Renews the lease before it ends, so that no script waits for that. It asks nothing while the
    /// cache is empty.
    pub(super) async fn renew(&self, context: &CommandContext) -> Infallible {
        loop {
            let Some(due) = self.renewal() else {
                self.changed.notified().await;
                continue;
            };
            sleep_until(due).await;
            if self.renewal() != Some(due) {
                continue;
            }
            world::mark!("script: the lease is renewed in the background");
            // A failure does not count as being cut off: the next script still asks for itself.
            if !self.ask_for_lease(context).await {
                sleep(RESPITE).await;
            }
        }
    }

    fn renewal(&self) -> Option<Instant> {
        let known = lock(&self.known);
        let lease = known.lease.as_ref().filter(|_| !known.all.is_empty());
        lease.and_then(Lease::renewal)
    }

    /// Returns whether the library has answered.
    async fn ask_for_lease(&self, context: &CommandContext) -> bool {
        // With a time of its own, so that a failure takes none from the connection's commands.
        let (asked, level, separate_context) = (now(), context.level(), context.detached());
        let Ok(Some(counters)) = timeout(MAX_WAIT, counters(&separate_context)).await else {
            return false;
        };
        let mut known = lock(&self.known);
        // The answer to a later read has overtaken this one.
        if known.lease.as_ref().is_some_and(|last| last.asked > asked) {
            return true;
        }
        // Scripts from before its first answer may be of before any flush.
        if known.flushed().flatten() != counters.flushed {
            world::mark!("script: a server hears of a flush");
            known.clear();
        }
        let lease = Lease::new(counters, asked, level, known.lease.as_ref());
        known.lease = Some(lease);
        self.changed.notify_one();
        true
    }

    pub(super) async fn script(
        &self,
        context: &CommandContext,
        digest: &str,
    ) -> Result<Option<Arc<Code>>, Reply> {
        self.refresh(context).await;
        if let Some(known) = self.get(digest) {
            return Ok(known.name.is_none().then_some(known));
        } else if digest.len() != 40 {
            return Ok(None);
        }
        let (asked, flushed) = (now(), lock(&self.known).flushed());
        let Some(source) = field(context, SCRIPTS, digest.to_owned().into()).await? else {
            return Ok(None);
        };
        let code = Code::script(&source)?.into();
        // An answer from before a flush must not bring the script back.
        let is_current = lock(&self.known).flushed() == flushed;
        Ok(Some(if is_current {
            self.add(code, Some(asked)).0
        } else {
            code
        }))
    }

    /// A function as it was at its last call. It may have been replaced or deleted since.
    pub(super) fn last_function(&self, name: &str) -> Option<Callable> {
        let Known { all, functions, .. } = &mut *lock(&self.known);
        let (writes, digest) = functions.get(&xxh3_64(name.as_bytes()))?;
        let (library, _) = all.get(digest)?;
        Some(Callable {
            writes: *writes,
            library: library.clone(),
        })
    }

    /// A function as the library has it now.
    pub(super) async fn function(
        &self,
        context: &CommandContext,
        name: &str,
    ) -> Result<Option<Callable>, Reply> {
        let found = self.read_function(context, name).await?;
        let (mut known, hash) = (lock(&self.known), xxh3_64(name.as_bytes()));
        match &found {
            Some(Callable { writes, library }) => {
                known.functions.put(hash, (*writes, library.digest.clone()))
            }
            None => known.functions.pop(&hash),
        };
        Ok(found)
    }

    async fn read_function(
        &self,
        context: &CommandContext,
        name: &str,
    ) -> Result<Option<Callable>, Reply> {
        let mut last = None;
        loop {
            let stored = field(context, FUNCTIONS, function_field(name)).await?;
            let Some(function) = stored.as_deref().and_then(world::codec::decode::<Function>)
            else {
                return Ok(None);
            };
            let writes = function.writes;
            if let Some(library) = self.get(&function.digest) {
                return Ok(Some(Callable { writes, library }));
            } else if std::mem::replace(&mut last, stored.clone()) == stored {
                return Err(context.unavailable("the library of the function is being replaced"));
            }
            if let Some(source) =
                field(context, FUNCTIONS, library_field(&function.library)).await?
            {
                // Not by way of the cache, which a flush of scripts may clear at any time.
                let (library, _) = self.add(Code::library(&source)?.into(), None);
                if library.digest == function.digest {
                    return Ok(Some(Callable { writes, library }));
                }
            }
        }
    }
}

/// `None`: the library has not answered.
async fn counters(context: &CommandContext) -> Option<Counters> {
    let fields = [FLUSHED, EVICTED].map(Bytes::from);
    let Ok(Reply::Array(values)) = read_library(context, "hmget", SCRIPTS, &fields).await else {
        return None;
    };
    let [flushed, evicted] = <[Reply; 2]>::try_from(values).ok()?.map(value);
    Some(Counters { flushed, evicted })
}

async fn field(
    context: &CommandContext,
    hash: &'static str,
    field: Bytes,
) -> Result<Option<Bytes>, Reply> {
    let fields = [field];
    read_library(context, "hget", hash, &fields)
        .await
        .map(value)
}

fn value(reply: Reply) -> Option<Bytes> {
    match reply {
        Reply::Bulk(value) => Some(value),
        _ => None,
    }
}

/// Executes a command that reads fields of one of the two hashes.
async fn read_library(
    context: &CommandContext,
    command: &'static str,
    hash: &'static str,
    fields: &[Bytes],
) -> Result<Reply, Reply> {
    let Op::Read(read) = library::op(command, hash, fields)? else {
        unreachable!("{command} only reads");
    };
    world::mark!("script: the library is asked");
    match Box::pin(context.read(read, true, &context.reply_budget(usize::MAX))).await {
        Ok(error @ Reply::Error(_)) | Err(ReadFailure::Error(error)) => Err(error),
        Ok(reply) => Ok(reply),
        Err(ReadFailure::Long(_)) => Ok(Reply::Null),
    }
}

#[test]
fn a_source_that_is_in_the_cache_is_not_parsed_again() {
    let cache = Cache::new(1 << 30);
    let code_of = |source: &[u8]| cache.code_of(source).expect("it has no shebang");
    let (first, _) = cache.add(code_of(b"return 1"), None);
    assert!(Arc::ptr_eq(&code_of(b"return 1"), &first));
    // The hash of another source collides with that of the first.
    let (hash, digest) = (xxh3_64(b"return 2"), first.digest.clone());
    lock(&cache.known).digests.put(hash, digest);
    assert_eq!(code_of(b"return 2").digest, kv_script::digest(b"return 2"));
}

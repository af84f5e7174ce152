//! The code that a server has seen lately. What it lacks is read from the [library], linearizably:
//! a pool loads through one server, and calls through another.
//!
//! A server trusts its scripts for a [`LEASE`], and then asks whether they were flushed. `SCRIPT
//! FLUSH` waits that long before it replies.

use super::library::{self, FLUSHED, FUNCTIONS, SCRIPTS};
use crate::redis::command_context::{CommandContext, ReadFailure};
use bytes::Bytes;
use kv_redis::{Op, Reply};
use kv_script::Code;
use kv_script::stored::{Function, function_field, library_field};
use kv_thresholds::Threshold;
use lru::LruCache;
use std::sync::{Arc, Mutex};
use world::clock::{Duration, Instant, now, timeout};
use world::sync::lock;

pub(super) const LEASE: Duration = Duration::from_millis(100);
/// Longest time for which a script waits for the library without needing it.
pub(super) const MAX_WAIT: Duration = Duration::from_millis(500);
/// After that, scripts leave the library alone for this long. Its group may be down.
pub(super) const RESPITE: Duration = Duration::from_secs(2);
/// For this long the library is taken to have a script that it had. It may make room for others.
const KEPT: Duration = Duration::from_secs(1);

pub(super) struct Cache {
    max_bytes: usize,
    known: Mutex<Known>,
    /// Held by the one who asks for flushes.
    asking: tokio::sync::Mutex<()>,
}

struct Known {
    /// By their digests, each with when the library was last known to have it.
    all: LruCache<String, (Arc<Code>, Option<Instant>)>,
    /// The sum of their weights.
    bytes: usize,
    /// What the library has last said of flushes.
    flushed: Option<Option<Bytes>>,
    /// Until when that holds.
    trusted: Option<Instant>,
    /// When the library has last not answered.
    silent: Option<Instant>,
}

fn weight(code: &Code) -> usize {
    256 + code.source.len()
}

/// The library has it, or not yet.
pub(super) const STORED: bool = true;

impl Cache {
    /// For a server that may use `memory` bytes.
    pub(super) fn new(memory: u64) -> Cache {
        let known = Known {
            all: LruCache::unbounded(),
            bytes: 0,
            flushed: None,
            trusted: None,
            silent: None,
        };
        Cache {
            max_bytes: (2 * Threshold::ScriptBytes.get()).min((memory / 16) as usize),
            known: Mutex::new(known),
            asking: Default::default(),
        }
    }

    /// Returns the code, and whether the library has it, as far as that is known now.
    pub(super) fn add(&self, code: Arc<Code>, is_stored: bool) -> (Arc<Code>, bool) {
        let Known { all, bytes, .. } = &mut *lock(&self.known);
        let stored = is_stored.then(now);
        if let Some((code, seen)) = all.get_mut(&code.digest) {
            *seen = stored.or(*seen);
            return (code.clone(), seen.is_some_and(|at| at.elapsed() < KEPT));
        }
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
        (code, is_stored)
    }

    /// Whether the library has a script that it once had. Reading that adds nothing to the log.
    pub(super) async fn is_still_stored(&self, context: &CommandContext, code: &Arc<Code>) -> bool {
        let was_stored = matches!(lock(&self.known).all.peek(&code.digest), Some((_, Some(_))));
        let digest = code.digest.clone().into();
        was_stored
            && matches!(field(context, SCRIPTS, digest).await, Ok(Some(_)))
            && self.add(code.clone(), STORED).1
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.known).all.len()
    }

    pub(super) fn clear(&self) {
        let mut known = lock(&self.known);
        (known.all, known.bytes) = (LruCache::unbounded(), 0);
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
        known.trusted.filter(|until| at < *until)?;
        let (code, seen) = known.all.get(digest)?;
        let is_stored = seen.is_some_and(|seen| at < seen + KEPT);
        (code.name.is_none() && (is_stored || !is_brought)).then(|| code.clone())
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
            let trusted = lock(&self.known).trusted;
            trusted.is_some_and(|until| called < until) || self.is_cut_off()
        };
        if holds() {
            return;
        }
        let _asking = self.asking.lock().await;
        if holds() {
            return;
        }
        // With a time of its own, so that a failure takes none from the connection's commands.
        let (asked, separate_context) = (now(), context.detached());
        let Ok(Ok(flushed)) =
            timeout(MAX_WAIT, field(&separate_context, SCRIPTS, FLUSHED.into())).await
        else {
            return self.cut_off();
        };
        let before = {
            let mut known = lock(&self.known);
            known.trusted = Some(asked + LEASE);
            known.flushed.replace(flushed.clone())
        };
        // Scripts from before its first answer may be of before any flush.
        if before.flatten() != flushed {
            world::mark!("script: a server hears of a flush");
            self.clear();
        }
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
        let flushed = lock(&self.known).flushed.clone();
        let Some(source) = field(context, SCRIPTS, digest.to_owned().into()).await? else {
            return Ok(None);
        };
        let code = Code::script(&source)?.into();
        // An answer from before a flush must not bring the script back.
        let is_current = lock(&self.known).flushed == flushed;
        Ok(Some(if is_current {
            self.add(code, STORED).0
        } else {
            code
        }))
    }

    /// Whether a function writes, and its library. Each call asks: it may have been replaced.
    pub(super) async fn function(
        &self,
        context: &CommandContext,
        name: &str,
    ) -> Result<Option<(bool, Arc<Code>)>, Reply> {
        let mut last = None;
        loop {
            let stored = field(context, FUNCTIONS, function_field(name)).await?;
            let Some(function) = stored.as_deref().and_then(world::codec::decode::<Function>)
            else {
                return Ok(None);
            };
            if let Some(known) = self.get(&function.digest) {
                return Ok(Some((function.writes, known)));
            } else if std::mem::replace(&mut last, stored.clone()) == stored {
                return Err(context.unavailable("the library of the function is being replaced"));
            }
            if let Some(source) =
                field(context, FUNCTIONS, library_field(&function.library)).await?
            {
                // Not by way of the cache, which a flush of scripts may clear at any time.
                let (code, _) = self.add(Code::library(&source)?.into(), STORED);
                if code.digest == function.digest {
                    return Ok(Some((function.writes, code)));
                }
            }
        }
    }
}

async fn field(
    context: &CommandContext,
    hash: &'static str,
    field: Bytes,
) -> Result<Option<Bytes>, Reply> {
    let Op::Read(read) = library::op("hget", hash, &[field])? else {
        unreachable!("HGET only reads");
    };
    world::mark!("script: the library is asked");
    match Box::pin(context.read(read, true, &context.reply_budget(usize::MAX))).await {
        Ok(Reply::Bulk(value)) => Ok(Some(value)),
        Ok(error @ Reply::Error(_)) | Err(ReadFailure::Error(error)) => Err(error),
        _ => Ok(None),
    }
}

//! What ends a script that is endless, greedy or killed. A script cannot catch that.
//!
//! One instruction, or one call of a library, may take as long as it takes to go through all memory
//! of the script. So the more memory it may have, the more often the clock is read. Functions that
//! could take longer still read it themselves, or count their work as instructions.

use mlua::{Error, HookTriggers, Lua, Result, VmState};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use world::clock::{Duration, Instant, now};

const INSTRUCTIONS: u32 = 100_000_000;
/// For instructions that take long. The simulation's clock stands still during a script.
const TIME: Duration = Duration::from_secs(2);
/// Most instructions of a light run, which shares its thread with a replica.
const LIGHT_INSTRUCTIONS: u32 = 200_000;
/// Most time of a light run.
const LIGHT_TIME: Duration = Duration::from_millis(20);
/// Most elements that one call of a library moves in a light run.
const LIGHT_MOVES: f64 = 128.0;
/// The instructions between two checks of the limits are this divided by the bytes of memory.
const STRIDE_BYTES: usize = 256 << 20;
/// With so many further bytes of memory it gets its instructions and its time once more.
const MORE: usize = 16 << 20;
/// The same for so many bytes that its commands have added.
const GROWTH: usize = 1 << 20;
/// It gets them at most so many times.
const TIMES: usize = 25;
/// The most bytes that a script gets, unless its input is large.
pub const MAX_MEMORY: usize = 64 << 20;
/// Deepest nesting of a reply, of JSON and of MessagePack.
pub(crate) const DEPTH: usize = 200;
/// Most arguments, and most results, of a function of `bit`, `cjson`, `cmsgpack` or `struct`.
pub(crate) const VALUES: usize = 4000;
/// Most arguments of a command that Lua passes one by one. It passes more as a table, because Rust
/// can refer to only some thousand of its values at once.
pub(crate) const LOOSE_WORDS: usize = 64;
/// Most bytes of what [`build`] makes before it looks at the limit of memory.
const SMALL_BYTES: usize = 16 << 10;

/// What the caller decides about runs.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Bytes that a run may add to the interpreter, and those of any one thing that is made of its
    /// values.
    pub memory: usize,
    /// A run ends soon after this is set.
    pub killed: Arc<AtomicBool>,
    /// It ends after a few milliseconds.
    pub is_light: bool,
    demand: Arc<Demand>,
}

/// What runs have asked of their [`Limits`].
#[derive(Debug, Default)]
struct Demand {
    lacks_memory: AtomicBool,
    growth: AtomicUsize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::new(MAX_MEMORY, Arc::default())
    }
}

impl Limits {
    /// See the fields.
    pub fn new(memory: usize, killed: Arc<AtomicBool>) -> Limits {
        Limits {
            memory,
            killed,
            is_light: false,
            demand: Arc::default(),
        }
    }

    /// Whether a run has ended for lack of memory.
    pub fn lacks_memory(&self) -> bool {
        self.demand.lacks_memory.load(Relaxed)
    }

    /// Judges the bytes of something that a run has made outside of the interpreter.
    ///
    /// # Errors
    /// The reason names the limit.
    pub fn check(&self, bytes: usize) -> std::result::Result<(), String> {
        (bytes <= self.memory)
            .then_some(())
            .ok_or_else(|| self.exceeded())
    }

    fn exceeded(&self) -> String {
        self.demand.lacks_memory.store(true, Relaxed);
        let mib = self.memory >> 20;
        format!("the script needs more than {mib} MiB, which is the limit")
    }

    /// Takes in by how many bytes its commands have made the data grow. That gives it more time.
    pub fn has_grown(&self, bytes: usize) {
        self.demand.growth.store(bytes, Relaxed);
    }

    /// How many times it gets its instructions and its time, for its memory and this growth.
    fn times(&self, growth: usize) -> usize {
        (1 + self.memory.saturating_sub(MAX_MEMORY) / MORE + growth / GROWTH).min(TIMES)
    }

    fn stride(&self) -> u32 {
        (STRIDE_BYTES / (self.memory / self.times(0)).max(1)).clamp(4, 500) as u32
    }
}

/// Of the present run.
struct Used {
    limits: Limits,
    since: Instant,
    instructions: u32,
    stopped: Option<String>,
}

pub(crate) fn begin(lua: &Lua, limits: &Limits) -> Result<()> {
    let (stride, before) = (
        limits.stride(),
        lua.set_app_data(Used {
            limits: limits.clone(),
            since: now(),
            instructions: 0,
            stopped: None,
        }),
    );
    lua.set_memory_limit(lua.used_memory() + limits.memory)?;
    if before.is_some_and(|before| before.limits.stride() == stride) {
        return Ok(());
    }
    let triggers = HookTriggers::new().every_nth_instruction(stride);
    lua.set_hook(triggers, move |lua, _| {
        spend(lua, stride).map(|()| VmState::Continue)
    })
}

/// Makes values of Lua from about so many bytes. `make` must not run Lua code.
///
/// Under a limit of memory, mlua makes each value in a protected call, which costs several times
/// what a short value does. So small values are made without the limit, and judged afterwards.
pub(crate) fn build<T>(lua: &Lua, bytes: usize, make: impl FnOnce() -> Result<T>) -> Result<T> {
    if bytes > SMALL_BYTES {
        return make();
    }
    let limit = lua.set_memory_limit(0)?;
    let made = make();
    lua.set_memory_limit(limit)?;
    match lua.used_memory() <= limit {
        true => made,
        false => Err(out_of_memory(lua)),
    }
}

/// Counts instructions, and looks at the clock.
pub(crate) fn spend(lua: &Lua, instructions: u32) -> Result<()> {
    let reason = lua.app_data_mut::<Used>().and_then(|mut used| {
        used.instructions = used.instructions.saturating_add(instructions);
        if used.limits.killed.load(Relaxed) {
            return Some("Script killed by user with SCRIPT KILL or FUNCTION KILL".to_owned());
        }
        let (most, time) = match used.limits.is_light {
            true => (LIGHT_INSTRUCTIONS, LIGHT_TIME),
            false => {
                let times = used.limits.times(used.limits.demand.growth.load(Relaxed)) as u32;
                (times * INSTRUCTIONS, times * TIME)
            }
        };
        (used.instructions > most || used.since.elapsed() > time).then(|| {
            format!("the script has run for {most} instructions or {time:?}, which is the limit")
        })
    });
    reason.map_or(Ok(()), |reason| Err(stop(lua, reason)))
}

/// Judges a call that moves so many elements of a table, and cannot be interrupted.
pub(crate) fn moves(lua: &Lua, count: f64) -> Result<()> {
    let is_light = (lua.app_data_ref::<Used>()).is_some_and(|used| used.limits.is_light);
    match is_light && count > LIGHT_MOVES {
        true => Err(stop(lua, "the script is too heavy for a light run".into())),
        false => Ok(()),
    }
}

/// Ends the run for a reason, unless it has one.
pub(crate) fn stop(lua: &Lua, reason: String) -> Error {
    if let Some(mut used) = lua.app_data_mut::<Used>() {
        used.stopped.get_or_insert(reason);
    }
    Error::runtime("the script is stopped")
}

pub(crate) fn out_of_memory(lua: &Lua) -> Error {
    let reason = lua
        .app_data_ref::<Used>()
        .map(|used| used.limits.exceeded());
    stop(lua, reason.unwrap_or_default())
}

/// The limits of something that grows outside of the interpreter, by one more value.
pub(crate) fn check_size(lua: &Lua, bytes: usize) -> Result<()> {
    check_memory(lua, bytes).and_then(|()| spend(lua, 1))
}

/// Judges the bytes of something outside of the interpreter.
pub(crate) fn check_memory(lua: &Lua, bytes: usize) -> Result<()> {
    let fits = (lua.app_data_ref::<Used>()).is_none_or(|used| bytes <= used.limits.memory);
    match fits {
        true => Ok(()),
        false => Err(out_of_memory(lua)),
    }
}

pub(crate) fn stopped(lua: &Lua) -> Option<String> {
    lua.app_data_ref::<Used>()?.stopped.clone()
}

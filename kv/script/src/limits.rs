//! What ends a script that is endless or greedy. A script cannot catch that.

use mlua::{Error, HookTriggers, Lua, Result, VmState};
use world::clock::{Duration, Instant, now};

const INSTRUCTIONS: u32 = 100_000_000;
/// For instructions that take long. The simulation's clock stands still during a script.
const TIME: Duration = Duration::from_secs(2);
/// Instructions between two looks at both.
const STRIDE: u32 = 500;
/// Bytes of an interpreter, and of any one thing that is made of its values.
pub(crate) const MEMORY: usize = 64 << 20;
/// Deepest nesting of a reply, of JSON and of MessagePack.
pub(crate) const DEPTH: usize = 200;
/// Most arguments, and most results, of a function of `bit`, `cjson`, `cmsgpack` or `struct`.
pub(crate) const VALUES: usize = 4000;

/// Of the present run.
struct Used {
    since: Instant,
    instructions: u32,
    stopped: Option<String>,
}

pub(crate) fn install(lua: &Lua) -> Result<()> {
    begin(lua);
    lua.set_memory_limit(MEMORY)?;
    let triggers = HookTriggers::new().every_nth_instruction(STRIDE);
    lua.set_hook(triggers, |lua, _| {
        spend(lua, STRIDE).map(|()| VmState::Continue)
    })
}

/// Counts instructions, and looks at the clock.
pub(crate) fn spend(lua: &Lua, instructions: u32) -> Result<()> {
    let is_over = lua.app_data_mut::<Used>().is_some_and(|mut used| {
        used.instructions = used.instructions.saturating_add(instructions);
        used.instructions > INSTRUCTIONS || used.since.elapsed() > TIME
    });
    if is_over {
        let limit = format!("{INSTRUCTIONS} instructions or {TIME:?}, which is the limit");
        return Err(stop(lua, format!("the script has run for {limit}")));
    }
    Ok(())
}

pub(crate) fn begin(lua: &Lua) {
    lua.set_app_data(Used {
        since: now(),
        instructions: 0,
        stopped: None,
    });
}

/// Ends the run for a reason, unless it has one.
pub(crate) fn stop(lua: &Lua, reason: String) -> Error {
    if let Some(mut used) = lua.app_data_mut::<Used>() {
        used.stopped.get_or_insert(reason);
    }
    Error::runtime("the script is stopped")
}

pub(crate) fn out_of_memory(lua: &Lua) -> Error {
    stop(
        lua,
        format!(
            "the script needs more than {} MiB, which is the limit",
            MEMORY >> 20
        ),
    )
}

/// The limit of something that grows outside of the interpreter.
pub(crate) fn check_size(lua: &Lua, bytes: usize) -> Result<()> {
    (bytes <= MEMORY)
        .then_some(())
        .ok_or_else(|| out_of_memory(lua))
}

pub(crate) fn stopped(lua: &Lua) -> Option<String> {
    lua.app_data_ref::<Used>()?.stopped.clone()
}

//! One interpreter for each thread, with the code that it has compiled. All functions here block.

use crate::code::FLAGS;
use crate::{
    Code, Limits, Registered, bit, cjson, cmsgpack, digest, limits, packing, pattern, rand48,
    replies,
};
use bytes::Bytes;
use kv_redis::{Protocol, Reply};
use mlua::{
    Error, Function, IntoLua, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value,
};
use std::cell::Cell;
use std::sync::Arc;

/// An interpreter that has more bytes after a run is not used again.
const KEPT_BYTES: usize = 8 << 20;
/// If a run leaves more bytes behind, they are collected at once. Nobody is charged for them.
const GARBAGE_BYTES: usize = 1 << 20;

/// What a script's commands reach.
pub trait Host {
    /// Carries out a command.
    ///
    /// # Errors
    /// The script is stopped for this reason.
    fn call(&mut self, request: &[Bytes], protocol: Protocol) -> Result<Reply, String>;

    /// Whether the script's user may send it: 1, 0 or an error.
    fn permits(&self, request: &[Bytes]) -> Reply;
}

/// A call of a script or a function.
#[derive(Debug)]
pub struct Invocation {
    /// The script, or the library.
    pub code: Arc<Code>,
    /// The function, in lower case.
    pub function: Option<String>,
    /// Its keys, as the client calls them.
    pub keys: Vec<Bytes>,
    /// Its other arguments.
    pub args: Vec<Bytes>,
    /// Decides what `math.random` returns.
    pub seed: u64,
}

struct Interpreter {
    runner: Function,
    compiler: Function,
    /// By their digests.
    compiled: Table,
    lua: Lua,
}

/// What the runner returns: true, the result and its protocol; or false, the error and its line.
type Ran = (bool, Value, Option<u64>);

/// What a command of a script passes: its protocol, whether it only asks for its rights, the number
/// of its words, and those.
type Called = (u8, bool, usize, MultiValue);

/// Runs a script or a function. An error of the script is a reply, and its writes stand.
///
/// # Errors
/// The reason names a limit. The caller discards the script's writes.
pub fn run(invocation: &Invocation, host: &mut dyn Host, limits: &Limits) -> Result<Reply, String> {
    let Invocation {
        code,
        function,
        keys,
        args,
        seed,
    } = invocation;
    let ran = with_chunk(code, limits, |Interpreter { lua, runner, .. }, chunk| {
        let [keys, args] = [keys, args].map(|all| replies::list(lua, all));
        let mut request = replies::Request::default();
        let command = move |lua: &Lua, (version, only_checks, count, words): Called| {
            let protocol = if version == 3 {
                Protocol::V3
            } else {
                Protocol::V2
            };
            let reply = match request.read(lua, words, count)? {
                Ok(request) if only_checks => host.permits(request),
                Ok(request) => host
                    .call(request, protocol)
                    .map_err(|why| limits::stop(lua, why))?,
                Err(error) => error,
            };
            replies::to_lua(lua, reply, protocol)
        };
        let (is_done, result, line): Ran = lua.scope(|scope| {
            let call = limits::build(lua, 0, move || scope.create_function_mut(command))?;
            runner.call((
                chunk,
                function.as_deref(),
                keys?,
                args?,
                (seed >> 16) as f64,
                call,
            ))
        })?;
        if is_done {
            return replies::from_lua(lua, &result, line == Some(3));
        }
        let name = function.as_ref().unwrap_or(&code.digest);
        // `return redis.call(…)` leaves no frame of the script, and so no line.
        let line = line.map_or("?".to_owned(), |line| line.to_string());
        let place = format!(" script: {name}, on {}:{line}.", code.chunk());
        Ok(Reply::Error(text_of(&result) + &place))
    });
    ran.map(|(Ok(reply) | Err(reply))| reply)
}

/// Compiles a script.
///
/// # Errors
/// The reply that says what is wrong with it.
pub fn check(code: &Code, limits: &Limits) -> Result<(), Reply> {
    with_chunk(code, limits, |_, _| Ok(())).map_err(Reply::error)?
}

/// The functions of a library that a cluster has accepted before, by their names.
///
/// # Errors
/// The reply that says what is wrong with it.
pub fn functions(code: &Code, limits: &Limits) -> Result<Vec<Registered>, Reply> {
    register(code, limits, false)
}

/// The same for `FUNCTION LOAD`, with the checks of Redis. Outside of its functions, the library
/// can only register functions and log.
///
/// # Errors
/// The reply that says what is wrong with it.
pub fn new_functions(code: &Code, limits: &Limits) -> Result<Vec<Registered>, Reply> {
    register(code, limits, true)
}

fn register(code: &Code, limits: &Limits, is_new: bool) -> Result<Vec<Registered>, Reply> {
    let all = with_chunk(code, limits, |Interpreter { runner, .. }, chunk| {
        let (mut all, ran) = (
            Vec::new(),
            runner.call::<Ran>((chunk, "", false, false, 0, false, is_new))?,
        );
        let Value::Table(registry) = ran.1 else {
            return Ok(Err(Reply::error(format!(
                "Error registering functions: {}",
                text_of(&ran.1)
            ))));
        };
        registry.for_each(|_: Value, own: Table| {
            let description: Option<LuaString> = own.raw_get("description").unwrap_or(None);
            all.push(Registered {
                name: own.raw_get("name")?,
                description: description.as_ref().map(replies::bytes),
                flags: FLAGS
                    .into_iter()
                    .filter(|flag| own.raw_get(*flag).unwrap_or(false))
                    .collect(),
            });
            Ok(())
        })?;
        all.sort();
        Ok(Some(all)
            .filter(|all| !all.is_empty())
            .ok_or_else(|| Reply::error("No functions registered")))
    });
    all.map_err(Reply::error)??
}

fn text_of(error: &Value) -> String {
    error
        .as_string()
        .map(LuaString::to_string_lossy)
        .unwrap_or_default()
}

/// The outer error names a limit, the inner one says why the code does not compile.
fn with_chunk<T>(
    code: &Code,
    limits: &Limits,
    work: impl FnOnce(&Interpreter, Function) -> mlua::Result<T>,
) -> Result<Result<T, Reply>, String> {
    thread_local!(static IDLE: Cell<Option<Interpreter>> = const { Cell::new(None) });
    let own = IDLE
        .take()
        .map_or_else(Interpreter::new, Ok)
        .map_err(|error| error.to_string())?;
    limits::begin(&own.lua, limits).map_err(|error| error.to_string())?;
    let before = own.lua.used_memory();
    let result = match own.compile(code).and_then(|chunk| work(&own, chunk)) {
        Err(Error::SyntaxError { message, .. }) => {
            let what = if code.name.is_some() {
                "function"
            } else {
                "script (new function)"
            };
            Ok(Err(Reply::error(format!(
                "Error compiling {what}: {message}"
            ))))
        }
        other => other.map(Ok).map_err(|error| cause(&own.lua, &error)),
    };
    let stopped = limits::stopped(&own.lua);
    let has_grown = own.lua.used_memory() > before + GARBAGE_BYTES;
    if own.lua.used_memory() <= KEPT_BYTES && (!has_grown || own.lua.gc_collect().is_ok()) {
        IDLE.set(Some(own));
    }
    stopped.map_or(result, Err)
}

/// The words of an error of Rust code. A lack of memory stops the script.
fn cause(lua: &Lua, error: &Error) -> String {
    match error {
        Error::CallbackError { cause: inner, .. } => cause(lua, inner),
        Error::MemoryError(_) => limits::out_of_memory(lua).to_string(),
        Error::RuntimeError(text) => text.clone(),
        other => other.to_string(),
    }
}

/// An error as a script may see it. One that stops the script is raised again.
fn survive(lua: &Lua, error: Value) -> mlua::Result<Value> {
    let error = match error {
        Value::Error(error) => cause(lua, &error).into_lua(lua)?,
        Value::String(text) if text == "not enough memory" => {
            return Err(limits::out_of_memory(lua));
        }
        other => other,
    };
    limits::stopped(lua).map_or(Ok(error), |reason| Err(Error::runtime(reason)))
}

/// The line of the user's code that runs.
fn line(lua: &Lua) -> mlua::Result<Option<usize>> {
    let own = |frame: &mlua::debug::Debug| {
        frame
            .source()
            .source?
            .starts_with("@user_")
            .then(|| frame.current_line())?
    };
    Ok((0..16).find_map(|level| lua.inspect_stack(level, own)?))
}

impl Interpreter {
    fn new() -> mlua::Result<Interpreter> {
        let lua = Lua::new_with(
            StdLib::TABLE | StdLib::STRING | StdLib::MATH,
            LuaOptions::new(),
        )?;
        let born = world::clock::now();
        let native = lua.create_table_from([
            ("survive", lua.create_function(survive)?),
            (
                "need",
                lua.create_function(|lua, bytes: f64| limits::check_size(lua, bytes as usize))?,
            ),
            ("moves", lua.create_function(limits::moves)?),
            ("line", lua.create_function(|lua, ()| line(lua))?),
            (
                "clock",
                lua.create_function(move |_, ()| Ok(born.elapsed().as_secs_f64()))?,
            ),
            (
                "sow",
                lua.create_function(|_, number| Ok(rand48::sow(number)))?,
            ),
            (
                "draw",
                lua.create_function(|_, state| Ok(rand48::draw(state)))?,
            ),
            (
                "digest",
                lua.create_function(|_, text: LuaString| Ok(digest(&text.as_bytes())))?,
            ),
        ])?;
        let libraries = lua.create_table_from([
            ("bit", bit::library(&lua)?),
            ("cjson", cjson::library(&lua)?),
            ("cmsgpack", cmsgpack::library(&lua)?),
            ("struct", packing::library(&lua)?),
        ])?;
        let flags = lua.create_table_from(FLAGS.map(|flag| (flag, true)))?;
        let strings = lua.load(include_str!("strings.lua")).set_name("=string");
        let find = lua.create_function(|lua, (text, pattern, first, is_plain)| {
            pattern::find(lua, text, pattern, first, is_plain)
        })?;
        strings.call::<()>(find)?;
        let tables = lua.load(include_str!("tables.lua")).set_name("=table");
        tables.call::<()>(&native)?;
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name("=sandbox");
        let (values, words) = (limits::VALUES, limits::LOOSE_WORDS);
        let cjson = lua.load(include_str!("cjson.lua")).set_name("=cjson");
        let arguments = (
            native,
            libraries,
            cjson.into_function()?,
            flags,
            values,
            words,
        );
        let (compiler, runner) = sandbox.call(arguments)?;
        Ok(Interpreter {
            compiler,
            runner,
            compiled: lua.create_table()?,
            lua,
        })
    }

    fn compile(&self, code: &Code) -> mlua::Result<Function> {
        let find = || self.compiled.raw_get::<Option<Function>>(&*code.digest);
        if let Some(known) = limits::build(&self.lua, code.digest.len(), find)? {
            return Ok(known);
        }
        let text = self.lua.create_string(code.body())?;
        let (chunk, problem): (Option<Function>, Value) =
            self.compiler.call((text, code.chunk()))?;
        let chunk = chunk.ok_or_else(|| Error::SyntaxError {
            message: text_of(&problem),
            incomplete_input: false,
        })?;
        self.compiled.raw_set(&*code.digest, &chunk).map(|()| chunk)
    }
}

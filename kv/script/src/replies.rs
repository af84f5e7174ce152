//! Between values of Lua, and requests and replies. No metamethod runs here.

use crate::limits::{DEPTH, build, check_memory, check_size, spend};
use bytes::{Bytes, BytesMut};
use kv_redis::{Protocol, Reply, double};
use mlua::{IntoLua, Lua, LuaString, MultiValue, Result, Table, Value};

/// Short words of requests share buffers of so many bytes.
const BUFFER_BYTES: usize = 128;

pub(crate) fn bytes(text: &LuaString) -> Bytes {
    Bytes::copy_from_slice(&text.as_bytes())
}

pub(crate) fn number(value: &Value) -> Option<f64> {
    value
        .as_number()
        .or_else(|| value.as_integer().map(|whole| whole as f64))
}

/// The arguments of a script's last `redis.call`. The calls of one run share its allocations.
#[derive(Default)]
pub(crate) struct Request {
    words: Vec<Bytes>,
    /// The room for the next words.
    buffer: BytesMut,
}

impl Request {
    /// Reads `count` arguments, or returns the error of their call. They are the `values`, or are
    /// in a table that is the only value.
    pub(crate) fn read(
        &mut self,
        lua: &Lua,
        mut values: MultiValue,
        count: usize,
    ) -> Result<std::result::Result<&[Bytes], Reply>> {
        let packed = match values.len() < count {
            true => values.pop_front(),
            false => None,
        };
        self.words.clear();
        let mut size = 0;
        for place in 1..=count {
            let value: Value = match &packed {
                Some(Value::Table(table)) => table.raw_get(place)?,
                _ => values.pop_front().unwrap_or(Value::Nil),
            };
            size += match (&value, number(&value)) {
                (Value::String(text), _) => self.push(&text.as_bytes()),
                (_, Some(number)) => self.push(double::shortest(number).as_bytes()),
                (_, None) => {
                    let why = "Lua redis lib command arguments must be strings or integers";
                    return spend(lua, place as u32).map(|()| Err(Reply::error(why)));
                }
            };
            check_memory(lua, size)?;
        }
        spend(lua, count as u32)?;
        let none = || Reply::error("Please specify at least one argument for this redis lib call");
        Ok((count > 0).then_some(&self.words[..]).ok_or_else(none))
    }

    /// Adds a word, and returns its length.
    fn push(&mut self, word: &[u8]) -> usize {
        if self.buffer.capacity() < word.len() {
            self.buffer = BytesMut::with_capacity(word.len().max(BUFFER_BYTES));
        }
        self.buffer.extend_from_slice(word);
        self.words.push(self.buffer.split().freeze());
        word.len()
    }
}

/// A reply for a script that has chosen this protocol.
struct Seen(Reply, Protocol);

impl IntoLua for Seen {
    fn into_lua(self, lua: &Lua) -> Result<Value> {
        // Strings whose hashes collide take long to make.
        spend(lua, 1)?;
        convert(lua, self.0, self.1)
    }
}

/// `KEYS` or `ARGV`.
pub(crate) fn list(lua: &Lua, words: &[Bytes]) -> Result<Table> {
    let seen = |word: &Bytes| Seen(Reply::Bulk(word.clone()), Protocol::V2);
    let size = |word: &Bytes| size_of::<Bytes>() + word.len();
    build(lua, words.iter().map(size).sum(), || {
        lua.create_sequence_from(words.iter().map(seen))
    })
}

/// The reply to a command, as a script that has chosen this protocol sees it.
pub(crate) fn to_lua(lua: &Lua, reply: Reply, protocol: Protocol) -> Result<Value> {
    build(lua, reply.size(), || convert(lua, reply, protocol))
}

fn convert(lua: &Lua, reply: Reply, protocol: Protocol) -> Result<Value> {
    fn tagged(lua: &Lua, tag: &str, value: impl IntoLua) -> Result<Value> {
        lua.create_table_from([(tag, value)]).map(Value::Table)
    }
    let (is_v3, seen) = (protocol == Protocol::V3, |reply| Seen(reply, protocol));
    match reply {
        Reply::Simple(text) => tagged(lua, "ok", text),
        Reply::Error(text) => tagged(lua, "err", text),
        Reply::Null | Reply::NullArray if is_v3 => Ok(Value::Nil),
        Reply::Boolean(is) if is_v3 => Ok(Value::Boolean(is)),
        Reply::Double(text) if is_v3 => tagged(lua, "double", double::parse(text.as_bytes())),
        Reply::Map(all) if is_v3 => tagged(
            lua,
            "map",
            lua.create_table_from(all.into_iter().map(|(a, b)| (seen(a), seen(b))))?,
        ),
        Reply::Set(all) if is_v3 => tagged(
            lua,
            "set",
            lua.create_table_from(all.into_iter().map(|one| (seen(one), true)))?,
        ),
        Reply::Null | Reply::NullArray => Ok(Value::Boolean(false)),
        Reply::Boolean(is) => u8::from(is).into_lua(lua),
        Reply::Integer(number)
        | Reply::Moment {
            remaining_ms: number,
            ..
        }
        | Reply::Until {
            unix_ms: number, ..
        } => Ok(Value::Number(number as f64)),
        Reply::Bulk(bytes) => lua.create_string(bytes).map(Value::String),
        Reply::Double(text) | Reply::Text(text) => text.into_lua(lua),
        Reply::Map(all) => convert(
            lua,
            Reply::Array(all.into_iter().flat_map(<[_; 2]>::from).collect()),
            protocol,
        ),
        Reply::Array(all) | Reply::Set(all) => lua
            .create_sequence_from(all.into_iter().map(seen))
            .map(Value::Table),
    }
}

/// What a script has returned. `is_v3`: it has chosen RESP3.
pub(crate) fn from_lua(lua: &Lua, value: &Value, is_v3: bool) -> Result<Reply> {
    Returned {
        lua,
        is_v3,
        size: 0,
    }
    .value(value, 0)
}

/// A table may stand in a result many times, so its size is counted.
struct Returned<'a> {
    lua: &'a Lua,
    is_v3: bool,
    size: usize,
}

impl Returned<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<Reply> {
        let reply = match value {
            Value::String(text) => Reply::Bulk(bytes(text)),
            Value::Boolean(is) if self.is_v3 => Reply::Boolean(*is),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Table(_) if depth >= DEPTH => Reply::error("reached lua stack limit"),
            Value::Table(table) => self.table(table, depth + 1)?,
            other => number(other).map_or(Reply::Null, |number| Reply::Integer(number as i64)),
        };
        self.size += match reply {
            Reply::Array(_) | Reply::Map(_) | Reply::Set(_) => size_of::<Reply>(),
            _ => size_of::<Reply>() + reply.size(),
        };
        check_size(self.lua, self.size).map(|()| reply)
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<Reply> {
        for tag in [
            "err",
            "ok",
            "double",
            "big_number",
            "verbatim_string",
            "map",
            "set",
        ] {
            let value: Value = table.raw_get(tag)?;
            return Ok(match (tag, &value, number(&value)) {
                ("err", Value::String(text), _) => Reply::Error(text.to_string_lossy()),
                ("ok", Value::String(text), _) => {
                    Reply::Simple(text.to_string_lossy().replace(['\r', '\n'], " "))
                }
                ("double", _, Some(number)) => Reply::Double(double::score(number)),
                ("big_number", Value::String(digits), _) => Reply::Bulk(bytes(digits)),
                ("verbatim_string", Value::Table(inner), _) => {
                    Reply::Text(inner.raw_get("string").unwrap_or_default())
                }
                ("map", Value::Table(inner), _) => Reply::Map(self.pairs(inner, depth)?),
                ("set", Value::Table(inner), _) => Reply::Set(
                    self.pairs(inner, depth)?
                        .into_iter()
                        .map(|pair| pair.0)
                        .collect(),
                ),
                _ => continue,
            });
        }
        let values = table
            .sequence_values()
            .map(|value| self.value(&value?, depth));
        values.collect::<Result<_>>().map(Reply::Array)
    }

    fn pairs(&mut self, table: &Table, depth: usize) -> Result<Vec<(Reply, Reply)>> {
        let mut both = |(key, value)| Ok((self.value(&key, depth)?, self.value(&value, depth)?));
        table.pairs().map(|pair| pair.and_then(&mut both)).collect()
    }
}

//! The library `cjson`. Its strings are any bytes, which the JSON libraries of Rust refuse.

use crate::limits::{DEPTH, check_size, spend};
use crate::replies::number;
use kv_redis::double;
use mlua::{Error, Lua, LuaString, Result, Table, Value};

/// Bytes that stand behind a backslash, and what they mean.
const ESCAPES: [&[u8; 8]; 2] = [b"\"\\/bfnrt", b"\"\\/\x08\x0c\n\r\t"];

/// The settings of `encode_sparse_array`: 1 if a sparse array becomes an object and 0 if it is an
/// error, the most positions for each element, and the positions that any array may have.
type Sparse = [usize; 3];

/// The functions that `cjson.lua` calls with its settings.
pub(crate) fn library(lua: &Lua) -> Result<Table> {
    let encode = |lua: &Lua, (value, depth, digits, any_number, sparse)| {
        encode(lua, value, depth, digits, any_number, sparse)
    };
    let decode =
        |lua: &Lua, (text, depth, is_strict, array)| decode(lua, text, depth, is_strict, array);
    lua.create_table_from([
        ("encode", lua.create_function(encode)?),
        ("decode", lua.create_function(decode)?),
    ])
}

fn encode(
    lua: &Lua,
    value: Value,
    depth: Option<usize>,
    digits: Option<usize>,
    any_number: Value,
    sparse: Option<Sparse>,
) -> Result<LuaString> {
    let mut encoder = Encoder {
        lua,
        out: Vec::new(),
        digits: digits.unwrap_or(14),
        any_number,
        sparse: sparse.unwrap_or([0, 2, 10]),
    };
    encoder.value(&value, depth.unwrap_or(DEPTH).min(DEPTH))?;
    lua.create_string(encoder.out)
}

/// The number of the entries of a table, and its highest key if all are positions from 1 on.
pub(crate) fn shape(table: &Table) -> Result<(usize, Option<usize>)> {
    let (mut count, mut highest) = (0, Some(0));
    table.for_each(|key: Value, _: Value| {
        let position = number(&key).filter(|key| *key >= 1.0 && key.fract() == 0.0);
        (count, highest) = (
            count + 1,
            highest.zip(position).map(|(a, b)| (b as usize).max(a)),
        );
        Ok(())
    })?;
    Ok((count, highest))
}

struct Encoder<'a> {
    lua: &'a Lua,
    out: Vec<u8>,
    digits: usize,
    /// What becomes of NaN and the infinities: `true` writes them, and a string writes `null`.
    any_number: Value,
    sparse: Sparse,
}

fn cannot<T>(what: &str, why: &str) -> Result<T> {
    Err(Error::runtime(format!("Cannot serialise {what}: {why}")))
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match (value, number(value)) {
            (Value::Nil | Value::LightUserData(_), _) => self.out.extend(b"null"),
            (Value::Boolean(is), _) => self.out.extend(is.to_string().bytes()),
            (Value::String(text), _) => self.string(&text.as_bytes()),
            (Value::Table(table), _) if depth > 0 => self.table(table, depth - 1)?,
            (Value::Table(_), _) => return cannot("table", "excessive nesting"),
            (_, Some(number)) if number.is_finite() || self.any_number == Value::Boolean(true) => {
                self.out
                    .extend(double::general(number, self.digits).bytes())
            }
            (_, Some(_)) if self.any_number.is_string() => self.out.extend(b"null"),
            (_, Some(_)) => return cannot("number", "must not be NaN or Inf"),
            _ => return cannot(value.type_name(), "type not supported"),
        }
        check_size(self.lua, self.out.len())
    }

    fn string(&mut self, text: &[u8]) {
        self.out.push(b'"');
        for byte in text {
            match ESCAPES[1].iter().position(|escaped| escaped == byte) {
                Some(at) => self.out.extend([b'\\', ESCAPES[0][at]]),
                None if byte.is_ascii_control() => {
                    self.out.extend(format!("\\u{byte:04x}").bytes())
                }
                None => self.out.push(*byte),
            }
        }
        self.out.push(b'"');
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let is_marked = |of: Table| of.raw_get("__is_cjson_array").unwrap_or(false);
        let [converts, ratio, safe] = self.sparse;
        let shape = match shape(table)? {
            _ if table.metatable().is_some_and(is_marked) => (1, Some(table.raw_len())),
            (count, Some(len)) if ratio > 0 && len > (ratio * count).max(safe) => match converts {
                0 => return cannot("table", "excessively sparse array"),
                _ => (count, None),
            },
            shape => shape,
        };
        match shape {
            (0, _) => self.out.extend(b"{}"),
            (_, Some(len)) => {
                self.out.push(b'[');
                for position in 1..=len {
                    self.out.extend((position > 1).then_some(b','));
                    self.value(&table.raw_get(position)?, depth)?;
                }
                self.out.push(b']');
            }
            (_, None) => {
                for (place, pair) in table.pairs::<Value, Value>().enumerate() {
                    let (key, value) = pair?;
                    self.out.push(if place == 0 { b'{' } else { b',' });
                    match (&key, number(&key)) {
                        (Value::String(name), _) => self.string(&name.as_bytes()),
                        (_, Some(number)) => {
                            self.string(double::general(number, self.digits).as_bytes())
                        }
                        _ => {
                            return cannot(key.type_name(), "table key must be a number or string");
                        }
                    }
                    self.out.push(b':');
                    self.value(&value, depth)?;
                }
                self.out.push(b'}');
            }
        }
        Ok(())
    }
}

fn decode(
    lua: &Lua,
    text: LuaString,
    depth: Option<usize>,
    is_strict: bool,
    array: Option<Table>,
) -> Result<Value> {
    let text = text.as_bytes();
    let mut decoder = Decoder {
        lua,
        len: text.len(),
        rest: &text,
        is_strict,
        array,
    };
    let value = decoder.value(depth.unwrap_or(DEPTH).min(DEPTH))?;
    decoder
        .rest
        .trim_ascii()
        .is_empty()
        .then_some(value)
        .ok_or_else(|| decoder.expected("the end"))
}

struct Decoder<'a> {
    lua: &'a Lua,
    len: usize,
    rest: &'a [u8],
    /// Whether numbers have only the forms of JSON.
    is_strict: bool,
    /// The metatable that arrays get.
    array: Option<Table>,
}

impl Decoder<'_> {
    fn expected(&self, what: &str) -> Error {
        let at = self.len - self.rest.len() + 1;
        Error::runtime(format!(
            "Expected {what} but found invalid token at character {at}"
        ))
    }

    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest
            .strip_prefix(token.as_bytes())
            .map(|rest| self.rest = rest)
            .is_some()
    }

    fn expect(&mut self, token: &str, what: &str) -> Result<()> {
        self.eat(token)
            .then_some(())
            .ok_or_else(|| self.expected(what))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        spend(self.lua, 1)?;
        match ["\"", "{", "[", "null", "true", "false"]
            .into_iter()
            .find(|token| self.eat(token))
        {
            Some("\"") => self.string(),
            Some("{" | "[") if depth == 0 => {
                Err(Error::runtime("Found too many nested data structures"))
            }
            Some("{") => self.table("}", depth - 1),
            Some("[") => self.table("]", depth - 1),
            Some("null") => Ok(Value::NULL),
            Some(word) => Ok(Value::Boolean(word == "true")),
            None => {
                let len = self
                    .rest
                    .iter()
                    .take_while(|c| c.is_ascii_alphanumeric() || b"+-.".contains(c))
                    .count();
                let text = String::from_utf8_lossy(&self.rest[..len]);
                let is_json = match text.strip_prefix('-').unwrap_or(&text).as_bytes() {
                    [b'0', next, ..] => !next.is_ascii_digit(),
                    digits => digits.first().is_some_and(u8::is_ascii_digit),
                };
                let number = text.parse().ok().filter(|_| is_json || !self.is_strict);
                let number = number.ok_or_else(|| self.expected("value"))?;
                self.rest = &self.rest[len..];
                Ok(Value::Number(number))
            }
        }
    }

    fn table(&mut self, end: &str, depth: usize) -> Result<Value> {
        let (table, mut count) = (self.lua.create_table()?, 0);
        while !self.eat(end) {
            if count > 0 {
                self.expect(",", "comma or end")?;
            }
            count += 1;
            let mut key = Value::Integer(count);
            if end == "}" {
                self.expect("\"", "object key string")?;
                key = self.string()?;
                self.expect(":", "colon")?;
            }
            table.raw_set(key, self.value(depth)?)?;
        }
        if end == "]" && self.array.is_some() {
            table.set_metatable(self.array.clone())?;
        }
        Ok(Value::Table(table))
    }

    /// What follows a quote.
    fn string(&mut self) -> Result<Value> {
        let text = self
            .unescaped()
            .ok_or_else(|| self.expected("the end of a string"))?;
        self.lua.create_string(text).map(Value::String)
    }

    fn unescaped(&mut self) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        loop {
            let mut units = Vec::new();
            while self.rest.starts_with(b"\\u") {
                let digits = str::from_utf8(&self.rest.split_off(..6)?[2..]).ok()?;
                units.push(u16::from_str_radix(digits, 16).ok()?);
            }
            if !units.is_empty() {
                text.extend(String::from_utf16(&units).ok()?.bytes());
            }
            match self.rest.split_off_first()? {
                b'"' => return Some(text),
                b'\\' => {
                    let letter = self.rest.split_off_first()?;
                    text.push(ESCAPES[1][ESCAPES[0].iter().position(|known| known == letter)?]);
                }
                byte => text.push(*byte),
            }
        }
    }
}

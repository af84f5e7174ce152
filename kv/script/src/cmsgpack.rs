//! The library `cmsgpack`: MessagePack.

use crate::cjson::shape;
use crate::limits::{DEPTH, VALUES, check_size, spend};
use crate::replies::number;
use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};
use rmp::Marker;
use rmp::encode::{self, ByteBuf};

/// Tables that lie deeper are packed as nil.
const NESTING: usize = 16;

pub(crate) fn library(lua: &Lua) -> Result<Table> {
    let all = |lua: &Lua, bytes: LuaString| values(lua, &mut &bytes.as_bytes()[..], usize::MAX);
    lua.create_table_from([
        ("pack", lua.create_function(pack)?),
        ("unpack", lua.create_function(all)?),
        (
            "unpack_one",
            lua.create_function(|lua, (bytes, offset)| some(lua, bytes, 1, offset))?,
        ),
        (
            "unpack_limit",
            lua.create_function(|lua, (bytes, count, offset)| some(lua, bytes, count, offset))?,
        ),
    ])
}

fn pack(lua: &Lua, values: MultiValue) -> Result<LuaString> {
    if values.is_empty() {
        return Err(Error::runtime("MessagePack pack needs input."));
    }
    let mut out = ByteBuf::new();
    values
        .iter()
        .try_for_each(|value| write(lua, &mut out, value, NESTING))?;
    lua.create_string(out.as_slice())
}

fn write(lua: &Lua, out: &mut ByteBuf, value: &Value, depth: usize) -> Result<()> {
    // Writing to this buffer cannot fail.
    match (value, number(value)) {
        (Value::Boolean(is), _) => _ = encode::write_bool(out, *is),
        (_, Some(whole)) if whole as i64 as f64 == whole => {
            _ = encode::write_sint(out, whole as i64)
        }
        (_, Some(short)) if f64::from(short as f32) == short => {
            _ = encode::write_f32(out, short as f32)
        }
        (_, Some(number)) => _ = encode::write_f64(out, number),
        (Value::String(text), _) => {
            _ = encode::write_str_len(out, text.as_bytes().len() as u32);
            out.as_mut_vec().extend_from_slice(&text.as_bytes());
        }
        (Value::Table(table), _) if depth > 0 => match shape(table)? {
            (count, highest) if highest == Some(count) => {
                _ = encode::write_array_len(out, count as u32);
                table
                    .sequence_values()
                    .try_for_each(|value| write(lua, out, &value?, depth - 1))?;
            }
            (count, _) => {
                _ = encode::write_map_len(out, count as u32);
                for pair in table.pairs() {
                    <[Value; 2]>::from(pair?)
                        .iter()
                        .try_for_each(|value| write(lua, out, value, depth - 1))?;
                }
            }
        },
        _ => _ = encode::write_nil(out),
    }
    check_size(lua, out.as_slice().len())
}

/// The next offset, or -1 at the end, and up to `count` values.
fn some(
    lua: &Lua,
    bytes: LuaString,
    count: usize,
    offset: Option<usize>,
) -> Result<(i64, MultiValue)> {
    let bytes = bytes.as_bytes();
    let rest = &mut &bytes[..];
    take(rest, offset.unwrap_or(0) as u64)?;
    let values = values(lua, rest, count)?;
    Ok((
        if rest.is_empty() {
            -1
        } else {
            (bytes.len() - rest.len()) as i64
        },
        values,
    ))
}

fn values(lua: &Lua, rest: &mut &[u8], count: usize) -> Result<MultiValue> {
    let mut all = MultiValue::new();
    while !rest.is_empty() && all.len() < count {
        if all.len() == VALUES {
            return Err(Error::runtime(format!(
                "too many values at once, more than {VALUES}: use unpack_limit"
            )));
        }
        all.push_back(read(lua, rest, DEPTH)?);
    }
    Ok(all)
}

fn take<'a>(rest: &mut &'a [u8], len: u64) -> Result<&'a [u8]> {
    rest.split_off(..len as usize)
        .ok_or_else(|| Error::runtime("Missing bytes in input."))
}

fn read(lua: &Lua, rest: &mut &[u8], depth: usize) -> Result<Value> {
    use Marker::*;
    spend(lua, 1)?;
    let marker = Marker::from_u8(take(rest, 1)?[0]);
    let (width, inline) = match marker {
        FixPos(n) | FixStr(n) | FixArray(n) | FixMap(n) => (0, n),
        U8 | I8 | Str8 | Bin8 => (1, 0),
        U16 | I16 | Str16 | Bin16 | Array16 | Map16 => (2, 0),
        U32 | I32 | F32 | Str32 | Bin32 | Array32 | Map32 => (4, 0),
        U64 | I64 | F64 => (8, 0),
        _ => (0, 0),
    };
    let n = take(rest, width)?
        .iter()
        .fold(u64::from(inline), |n, byte| n << 8 | u64::from(*byte));
    Ok(match marker {
        Null => Value::Nil,
        True | False => Value::Boolean(marker == True),
        FixNeg(small) => Value::Number(small.into()),
        FixPos(_) | U8 | U16 | U32 | U64 => Value::Number(n as f64),
        I8 | I16 | I32 | I64 => {
            Value::Number(((n as i64) << (64 - 8 * width) >> (64 - 8 * width)) as f64)
        }
        F32 => Value::Number(f32::from_bits(n as u32).into()),
        F64 => Value::Number(f64::from_bits(n)),
        FixStr(_) | Str8 | Str16 | Str32 | Bin8 | Bin16 | Bin32 => {
            Value::String(lua.create_string(take(rest, n)?)?)
        }
        FixArray(_) | Array16 | Array32 | FixMap(_) | Map16 | Map32 if depth > 0 => {
            let table = lua.create_table()?;
            for position in 1..=n {
                let key = match marker {
                    FixMap(_) | Map16 | Map32 => read(lua, rest, depth - 1)?,
                    _ => Value::Number(position as f64),
                };
                table.raw_set(key, read(lua, rest, depth - 1)?)?;
            }
            Value::Table(table)
        }
        _ => return Err(Error::runtime("Bad data format in input.")),
    })
}

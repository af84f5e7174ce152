//! The library `struct`: values in the layout of C.

use crate::limits::{VALUES, check_size};
use crate::replies::number;
use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};

pub(crate) fn library(lua: &Lua) -> Result<Table> {
    lua.create_table_from([
        (
            "pack",
            lua.create_function(|lua, (format, values)| pack(lua, format, values))?,
        ),
        (
            "unpack",
            lua.create_function(|lua, (format, bytes, position)| {
                unpack(lua, format, bytes, position)
            })?,
        ),
        ("size", lua.create_function(size)?),
    ])
}

/// A letter of a format that stands for bytes.
struct Field {
    letter: u8,
    /// 0: that of its string.
    size: usize,
    align: usize,
    big_endian: bool,
}

fn fields(format: &LuaString) -> Result<Vec<Field>> {
    let (mut all, mut big_endian, mut most_align) = (Vec::new(), false, 1);
    for option in format.as_bytes().chunk_by(|_, next| next.is_ascii_digit()) {
        let (letter, count) = (
            option[0],
            String::from_utf8_lossy(&option[1..]).parse::<u32>().ok(),
        );
        let size = match (letter, count) {
            _ if all.len() == VALUES => {
                let why = format!("the format is too long: it has more than {VALUES} fields");
                return Err(Error::runtime(why));
            }
            _ if count.is_none() && option.len() > 1 => {
                return Err(Error::runtime("the format is too long"));
            }
            (b'<' | b'>' | b' ', None) => {
                big_endian = letter == b'>' || letter == b' ' && big_endian;
                continue;
            }
            (b'!', None | Some(1 | 2 | 4 | 8 | 16)) => {
                most_align = count.unwrap_or(8) as usize;
                continue;
            }
            (b's', None) => 0,
            (b'b' | b'B' | b'x' | b'c', None) => 1,
            (b'h' | b'H', None) => 2,
            (b'f' | b'i' | b'I', None) => 4,
            (b'd' | b'l' | b'L' | b'T', None) => 8,
            (b'c', Some(size)) | (b'i' | b'I', Some(size @ 1..=8)) => size as usize,
            _ => {
                return Err(Error::runtime(format!(
                    "invalid format option '{}'",
                    option.escape_ascii()
                )));
            }
        };
        let align = if letter == b'c' {
            1
        } else {
            size.clamp(1, most_align)
        };
        all.push(Field {
            letter,
            size,
            align,
            big_endian,
        });
    }
    Ok(all)
}

fn size(_: &Lua, format: LuaString) -> Result<usize> {
    fields(&format)?
        .iter()
        .try_fold(0usize, |at, field| match field.size {
            0 => Err(Error::runtime(
                "the options 's' and 'c0' have no fixed size",
            )),
            size => Ok(at.next_multiple_of(field.align) + size),
        })
}

fn pack(lua: &Lua, format: LuaString, mut values: MultiValue) -> Result<LuaString> {
    let mut out = Vec::new();
    for Field {
        letter,
        size,
        align,
        big_endian,
    } in fields(&format)?
    {
        out.resize(out.len().next_multiple_of(align), 0);
        let mut next = || values.pop_front().unwrap_or(Value::Nil);
        let bits = match letter {
            b'c' | b's' => {
                let text = lua.unpack::<LuaString>(next())?.as_bytes().to_vec();
                let len = if size == 0 { text.len() } else { size };
                out.extend(
                    text.get(..len)
                        .ok_or_else(|| Error::runtime("string too short"))?,
                );
                out.extend((letter == b's').then_some(0));
                check_size(lua, out.len())?;
                continue;
            }
            b'x' => 0,
            b'f' => lua.unpack::<f32>(next())?.to_bits().into(),
            b'd' => lua.unpack::<f64>(next())?.to_bits(),
            _ => lua.unpack::<f64>(next())? as i128 as u64,
        };
        match big_endian {
            true => out.extend(&bits.to_be_bytes()[8 - size..]),
            false => out.extend(&bits.to_le_bytes()[..size]),
        }
    }
    lua.create_string(out)
}

/// The values, and the position behind them.
fn unpack(
    lua: &Lua,
    format: LuaString,
    bytes: LuaString,
    position: Option<u32>,
) -> Result<MultiValue> {
    let (bytes, mut values) = (bytes.as_bytes(), MultiValue::new());
    let short = || Error::runtime("data string too short");
    let mut at = (position.unwrap_or(1) as usize)
        .checked_sub(1)
        .ok_or_else(short)?;
    for Field {
        letter,
        size,
        align,
        big_endian,
    } in fields(&format)?
    {
        at = at.next_multiple_of(align);
        let rest = bytes.get(at..).ok_or_else(short)?;
        let len = match (letter, size) {
            (b's', _) => rest.iter().position(|byte| *byte == 0),
            (b'c', 0) => values
                .pop_back()
                .as_ref()
                .and_then(number)
                .map(|len| len as usize),
            _ => Some(size),
        };
        let own = len.and_then(|len| rest.get(..len)).ok_or_else(short)?;
        at += own.len() + usize::from(letter == b's');
        let add = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        let bits = || {
            if big_endian {
                own.iter().fold(0, add)
            } else {
                own.iter().rfold(0, add)
            }
        };
        values.push_back(match letter {
            b'x' => continue,
            b'c' | b's' => Value::String(lua.create_string(own)?),
            b'f' => Value::Number(f32::from_bits(bits() as u32).into()),
            b'd' => Value::Number(f64::from_bits(bits())),
            b'a'..=b'z' => {
                Value::Number(((bits() as i64) << (64 - 8 * size) >> (64 - 8 * size)) as f64)
            }
            _ => Value::Number(bits() as f64),
        });
    }
    values.push_back(Value::Number((at + 1) as f64));
    Ok(values)
}

//! The library `bit`: operations on numbers of 32 bits.

use mlua::{Lua, Result, Table, Variadic};

fn bits(number: f64) -> i32 {
    number.round_ties_even() as i64 as i32
}

pub(crate) fn library(lua: &Lua) -> Result<Table> {
    let unary = |of: fn(i32) -> i32| lua.create_function(move |_, number| Ok(of(bits(number))));
    let shift = |of: fn(i32, u32) -> i32| {
        lua.create_function(move |_, (number, by)| Ok(of(bits(number), bits(by) as u32 % 32)))
    };
    let folded = |of: fn(i32, i32) -> i32| {
        lua.create_function(move |_, (first, rest): (f64, Variadic<f64>)| {
            Ok(rest.into_iter().map(bits).fold(bits(first), of))
        })
    };
    lua.create_table_from([
        ("tobit", unary(|a| a)?),
        ("bnot", unary(|a| !a)?),
        ("bswap", unary(i32::swap_bytes)?),
        ("band", folded(|a, b| a & b)?),
        ("bor", folded(|a, b| a | b)?),
        ("bxor", folded(|a, b| a ^ b)?),
        ("lshift", shift(|a, by| a << by)?),
        ("rshift", shift(|a, by| (a as u32 >> by) as i32)?),
        ("arshift", shift(|a, by| a >> by)?),
        ("rol", shift(i32::rotate_left)?),
        ("ror", shift(i32::rotate_right)?),
        (
            "tohex",
            lua.create_function(|_, (number, digits)| hex(number, digits))?,
        ),
    ])
}

/// A negative number of digits asks for capitals.
fn hex(number: f64, digits: Option<f64>) -> Result<String> {
    let digits = digits.map_or(8, bits);
    let text = format!("{:08x}", bits(number)).split_off(8 - digits.unsigned_abs().min(8) as usize);
    Ok(if digits < 0 {
        text.to_uppercase()
    } else {
        text
    })
}

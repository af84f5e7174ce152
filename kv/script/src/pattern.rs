//! `string.find`, on which the sandbox builds the other functions with patterns. Lua's own may
//! backtrack for years without an instruction, so no limit could end it. This one counts its steps.

use crate::limits;
use mlua::{Error, IntoLua, Lua, LuaString, MultiValue, Result, Value};

const MAX_CAPTURES: usize = 32;
/// Most items of a pattern that have a choice left, or an open capture: each is a frame.
const MAX_DEPTH: u32 = 1000;
/// Steps that are reported together. Each counts as an instruction.
const STRIDE: usize = 4096;

#[derive(Clone, Copy)]
enum Capture {
    Position(usize),
    Open(usize),
    Closed(usize, usize),
}

struct Matcher<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    captures: Vec<Capture>,
    steps: usize,
}

pub(crate) fn find(
    lua: &Lua,
    text: LuaString,
    pattern: LuaString,
    first: Option<f64>,
    is_plain: bool,
) -> Result<MultiValue> {
    let (text, pattern) = (&*text.as_bytes(), &*pattern.as_bytes());
    let from = match first.unwrap_or(1.0) as isize {
        behind @ ..0 => text.len().saturating_add_signed(behind),
        first => (first as usize).saturating_sub(1).min(text.len()),
    };
    let mut matcher = Matcher {
        lua,
        text,
        captures: Vec::new(),
        steps: 0,
    };
    let found = match is_plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        true => memchr::memmem::find(&text[from..], pattern)
            .map(|at| (from + at, from + at + pattern.len())),
        false => matcher.search(from, pattern)?,
    };
    let Some((start, end)) = found else {
        return Ok(MultiValue::from_vec(vec![Value::Nil]));
    };
    let ends = [(start + 1).into_lua(lua), end.into_lua(lua)];
    let captures = matcher.captures.into_iter().map(|capture| match capture {
        Capture::Position(at) => (at + 1).into_lua(lua),
        Capture::Open(_) => Err(Error::runtime("unfinished capture")),
        Capture::Closed(start, end) => lua.create_string(&text[start..end]).map(Value::String),
    });
    ends.into_iter().chain(captures).collect()
}

impl Matcher<'_> {
    fn search(&mut self, from: usize, pattern: &[u8]) -> Result<Option<(usize, usize)>> {
        let (pattern, last) = pattern
            .strip_prefix(b"^")
            .map_or((pattern, self.text.len()), |rest| (rest, from));
        for start in from..=last {
            if let Some(end) = self.end_of(start, pattern, 0)? {
                return Ok(Some((start, end)));
            }
        }
        Ok(None)
    }

    fn count(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        match self.steps {
            ..STRIDE => Ok(()),
            _ => limits::spend(self.lua, std::mem::take(&mut self.steps) as u32),
        }
    }

    /// Whether the byte at a place belongs to a class.
    fn has(&mut self, at: usize, class: &[u8]) -> Result<bool> {
        self.count(class.len().div_ceil(8))?;
        Ok(self.text.get(at).is_some_and(|byte| belongs(*byte, class)))
    }

    /// The end of the match that begins at a place. Without one, the captures are as before.
    fn end_of(&mut self, mut at: usize, mut pattern: &[u8], depth: u32) -> Result<Option<usize>> {
        if depth > MAX_DEPTH {
            return Err(Error::runtime("pattern too complex"));
        }
        loop {
            let (len, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', rest @ ..] => {
                    return self.open(Capture::Position(at), at, rest, depth);
                }
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', b'[', ..] => {
                    let (set, rest) = split_class(&pattern[2..])?;
                    self.count(set.len())?;
                    let has = |at| belongs(self.text.get(at).copied().unwrap_or(0), set);
                    ((!has(at.wrapping_sub(1)) && has(at)).then_some(0), rest)
                }
                [b'%', b'f', ..] => {
                    return Err(Error::runtime("missing '[' after '%f' in pattern"));
                }
                [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                    (self.again(at, digit.wrapping_sub(b'1'))?, rest)
                }
                _ => match split_class(pattern)? {
                    (class, [times @ (b'*' | b'+' | b'-' | b'?'), rest @ ..]) => {
                        return self.repeated(at, class, *times, rest, depth);
                    }
                    (class, rest) => (self.has(at, class)?.then_some(1), rest),
                },
            };
            let Some(len) = len else { return Ok(None) };
            (at, pattern) = (at + len, rest);
        }
    }

    fn repeated(
        &mut self,
        at: usize,
        class: &[u8],
        times: u8,
        rest: &[u8],
        depth: u32,
    ) -> Result<Option<usize>> {
        let mut end = at;
        if times == b'-' {
            loop {
                let found = self.end_of(end, rest, depth + 1)?;
                if found.is_some() || !self.has(end, class)? {
                    return Ok(found);
                }
                end += 1;
            }
        }
        while (times != b'?' || end == at) && self.has(end, class)? {
            end += 1;
        }
        let ends = (at + usize::from(times == b'+')..=end).rev();
        ends.map(|end| self.end_of(end, rest, depth + 1))
            .find_map(Result::transpose)
            .transpose()
    }

    fn open(
        &mut self,
        capture: Capture,
        at: usize,
        rest: &[u8],
        depth: u32,
    ) -> Result<Option<usize>> {
        if self.captures.len() == MAX_CAPTURES {
            return Err(Error::runtime("too many captures"));
        }
        self.count(1)?;
        self.captures.push(capture);
        let found = self.end_of(at, rest, depth + 1)?;
        self.captures.pop_if(|_| found.is_none());
        Ok(found)
    }

    fn close(&mut self, at: usize, rest: &[u8], depth: u32) -> Result<Option<usize>> {
        let mut all = self.captures.iter().copied().enumerate();
        let Some((index, Capture::Open(start))) =
            all.rfind(|(_, capture)| matches!(capture, Capture::Open(_)))
        else {
            return Err(Error::runtime("invalid pattern capture"));
        };
        self.captures[index] = Capture::Closed(start, at);
        let found = self.end_of(at, rest, depth + 1)?;
        if found.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(found)
    }

    /// The length from `open` to its `close`.
    fn balanced(&mut self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        let Some(inner) = self.text[at..].strip_prefix(&[open]) else {
            return Ok(None);
        };
        let mut level = 1;
        let end = inner.iter().position(|byte| {
            level += if *byte == close {
                -1
            } else {
                i64::from(*byte == open)
            };
            level == 0
        });
        self.count(1 + end.unwrap_or(inner.len()))?;
        Ok(end.map(|end| end + 2))
    }

    /// The length of an earlier capture, if its text follows.
    fn again(&mut self, at: usize, index: u8) -> Result<Option<usize>> {
        let earlier = match self.captures.get(usize::from(index)) {
            Some(&Capture::Closed(start, end)) => &self.text[start..end],
            Some(Capture::Position(_)) => return Ok(None),
            _ => return Err(Error::runtime("invalid capture index")),
        };
        self.count(1 + earlier.len() / 16)?;
        Ok(self.text[at..]
            .starts_with(earlier)
            .then_some(earlier.len()))
    }
}

/// What matches one byte at the beginning of a pattern, and the rest.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8])> {
    let width = |at: usize| if pattern.get(at) == Some(&b'%') { 2 } else { 1 };
    if pattern[0] != b'[' {
        return pattern
            .split_at_checked(width(0))
            .ok_or_else(|| Error::runtime("malformed pattern (ends with '%')"));
    }
    let mut at = 1 + usize::from(pattern.get(1) == Some(&b'^'));
    while at < pattern.len() {
        at += width(at);
        if pattern.get(at) == Some(&b']') {
            return Ok(pattern.split_at(at + 1));
        }
    }
    Err(Error::runtime("malformed pattern (missing ']')"))
}

fn belongs(byte: u8, class: &[u8]) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => is_named(byte, *name),
        [b'[', b'^', set @ .., _] => !is_in(byte, set),
        [b'[', set @ .., _] => is_in(byte, set),
        literal => literal == [byte],
    }
}

fn is_in(byte: u8, mut set: &[u8]) -> bool {
    loop {
        let (has, rest) = match set {
            [] => return false,
            [b'%', name, rest @ ..] => (is_named(byte, *name), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [one, rest @ ..] => (*one == byte, rest),
        };
        if has {
            return true;
        }
        set = rest;
    }
}

/// Whether `%name` matches a byte.
fn is_named(byte: u8, name: u8) -> bool {
    let has = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == name,
    };
    has == name.is_ascii_lowercase()
}

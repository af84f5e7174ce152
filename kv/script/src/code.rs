//! The source of a script or of a library, and what its first line says.

use bytes::Bytes;
use kv_redis::Reply;

/// The flags of scripts and functions. Only the first has an effect here.
pub(crate) const FLAGS: [&str; 5] = [
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
];

/// The SHA-1 of a source, in hex digits.
pub fn digest(source: &[u8]) -> String {
    let sum = sha1_smol::Sha1::from(source).digest().bytes();
    let mut digits = String::with_capacity(2 * sum.len());
    for half in sum.into_iter().flat_map(|byte| [byte >> 4, byte & 15]) {
        digits.push(char::from(b"0123456789abcdef"[usize::from(half)]));
    }
    digits
}

/// A script, or a library of functions.
#[derive(Debug)]
pub struct Code {
    /// Its text.
    pub source: Bytes,
    /// The [`digest`] of that.
    pub digest: String,
    /// Of a library: its name.
    pub name: Option<String>,
    /// Of a script with flags: whether they allow writes.
    pub writes: Option<bool>,
}

/// A function that a library has registered.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Registered {
    /// Its name.
    pub name: String,
    /// What its author says of it.
    pub description: Option<Bytes>,
    /// Its flags.
    pub flags: Vec<&'static str>,
}

impl Registered {
    /// Whether it may write.
    pub fn writes(&self) -> bool {
        !self.flags.contains(&FLAGS[0])
    }
}

fn fail<T>(text: impl std::fmt::Display) -> Result<T, Reply> {
    Err(Reply::error(text))
}

/// The first line without `#!`, if it begins so.
fn shebang(source: &[u8]) -> Option<&[u8]> {
    source
        .strip_prefix(b"#!")?
        .split(|byte| *byte == b'\n')
        .next()
}

impl Code {
    /// A copy: the buffer of a request is not kept.
    fn new(source: &[u8]) -> Code {
        Code {
            source: Bytes::copy_from_slice(source),
            digest: digest(source),
            name: None,
            writes: None,
        }
    }

    /// What `EVAL` and `SCRIPT LOAD` take.
    ///
    /// # Errors
    /// The reply that says what is wrong with its first line.
    pub fn script(source: &[u8]) -> Result<Code, Reply> {
        let Some(line) = shebang(source).map(String::from_utf8_lossy) else {
            return Ok(Code::new(source));
        };
        let (mut words, mut writes) = (line.split_whitespace(), true);
        if !source.contains(&b'\n') {
            return fail("Invalid script shebang");
        } else if words.next() != Some("lua") {
            return fail(format!("Unexpected engine in script shebang: #!{line}"));
        }
        for word in words {
            let Some(flags) = word.strip_prefix("flags=") else {
                return fail(format!("Unknown lua shebang option: {word}"));
            };
            for flag in flags.split_terminator(',') {
                if !FLAGS.contains(&flag) {
                    return fail(format!("Unexpected flag in script shebang: {flag}"));
                }
                writes &= flag != FLAGS[0];
            }
        }
        Ok(Code {
            writes: Some(writes),
            ..Code::new(source)
        })
    }

    /// What `FUNCTION LOAD` takes.
    ///
    /// # Errors
    /// The reply that says what is wrong with its first line.
    pub fn library(source: &[u8]) -> Result<Code, Reply> {
        let Some(line) = shebang(source).map(String::from_utf8_lossy) else {
            return fail("Missing library metadata");
        };
        if !source.contains(&b'\n') {
            return fail("Invalid library metadata");
        }
        let (mut words, mut name) = (line.split_whitespace().peekable(), None);
        let engine = words.next_if(|word| !word.starts_with("name="));
        let engine = engine.unwrap_or_default();
        for word in words {
            match word.strip_prefix("name=") {
                None => return fail(format!("Invalid metadata value given: {word}")),
                Some(_) if name.is_some() => {
                    return fail("Invalid metadata value, name argument was given multiple times");
                }
                given => name = given.map(|name| name.trim_matches('"').to_owned()),
            }
        }
        match &name {
            None => fail("Library name was not given"),
            Some(name)
                if name.is_empty()
                    || !name.chars().all(|c| c == '_' || c.is_ascii_alphanumeric()) =>
            {
                fail(
                    "Library names can only contain letters, numbers, or underscores(_) and must be at \
                 least one character long",
                )
            }
            _ if !engine.eq_ignore_ascii_case("lua") => {
                fail(format!("Engine '{engine}' not found"))
            }
            _ => Ok(Code {
                name,
                ..Code::new(source)
            }),
        }
    }

    /// Its Lua, with the lines where they are in the source.
    pub(crate) fn body(&self) -> &[u8] {
        &self.source[shebang(&self.source).map_or(0, |line| line.len() + 2)..]
    }

    /// What errors call it.
    pub(crate) fn chunk(&self) -> &'static str {
        if self.name.is_some() {
            "@user_function"
        } else {
            "@user_script"
        }
    }
}

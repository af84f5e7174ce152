//! How a cluster keeps functions: in one hash, with the source of each library under `l` and its
//! name, and each [`Function`] under `f` and its name.

use crate::{Code, Registered};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Most bytes of that hash, and of the one with scripts. A flush copies them in one log entry.
pub const MAX_BYTES: usize = 8 << 20;

/// What a call must know of a function. Rows and backups contain it.
#[derive(Serialize, Deserialize)]
pub struct Function {
    /// The name of its library.
    pub library: String,
    /// That of its library's source.
    pub digest: String,
    /// It may write.
    pub writes: bool,
}

impl Function {
    /// One that a library has registered.
    pub fn of(library: &Code, own: &Registered) -> Function {
        Function {
            library: library.name.clone().unwrap_or_default(),
            digest: library.digest.clone(),
            writes: own.writes(),
        }
    }
}

/// The field of a function.
pub fn function_field(name: &str) -> Bytes {
    format!("f{}", name.to_ascii_lowercase()).into()
}

/// The field of a library.
pub fn library_field(name: &str) -> Bytes {
    format!("l{name}").into()
}

/// Whether a field is that of a library.
pub fn is_library(field: &[u8]) -> bool {
    field.starts_with(b"l")
}

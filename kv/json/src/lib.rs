//! JSON documents and their paths, as Redis has them. Pure.
//!
//! All of this runs while members apply their log, so its results never change within a released
//! feature level. That is why it prints numbers and evaluates paths by itself: libraries do both
//! differently from version to version. `serde_json` only parses.
//!
//! | module | job |
//! |---|---|
//! | `value`, `print` | a document in memory, from text and to text |
//! | `path`, `select` | the two dialects of paths, and what one matches |
//! | `edit` | changes at the places that were matched |
//! | [`cbor`] | the form of a document in the files of Redis 8.8 |

pub mod cbor;
mod edit;
mod path;
mod print;
mod select;
mod value;

pub use edit::outermost;
pub use path::{Last, Path};
pub use print::Style;
pub use select::{Match, Place};
pub use value::{Members, Number, Value};

/// Most bytes of a document, as compact text.
pub const MAX_BYTES: usize = 8 << 20;
/// Most values in it. Each takes up to 56 bytes in memory, and two as text.
pub const MAX_VALUES: usize = 1 << 20;
/// Most arrays and objects within each other. It is the limit of the parser.
pub const MAX_DEPTH: usize = 127;

/// Why something is not done. The text is for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(pub String);

impl<T: std::fmt::Display> From<T> for Error {
    fn from(text: T) -> Error {
        Error(text.to_string())
    }
}

/// The end of the error for a form that Redis has and Holdfast does not.
const UNSUPPORTED: &str = "is not supported";

impl Error {
    /// Whether it refuses a path that Redis may accept.
    pub fn is_unsupported(&self) -> bool {
        self.0.ends_with(UNSUPPORTED)
    }
}

fn too_many_values() -> Error {
    format!("a document has at most {MAX_VALUES} values").into()
}

/// Is told of work before it is done, and may forbid it. A unit is about the copying of a byte.
pub type Meter<'a> = &'a dyn Fn(u64) -> Result<(), Error>;

/// A [`Meter`] that allows everything.
pub const FREE: Meter<'static> = &|_| Ok(());

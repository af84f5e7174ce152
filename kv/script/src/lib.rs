//! Lua 5.1 as Redis offers it to scripts and functions. A script reaches nothing but its arguments
//! and its [`Host`], and leaves nothing behind in the interpreter.

mod bit;
mod cjson;
mod cmsgpack;
mod code;
mod interpreter;
mod limits;
mod packing;
mod pattern;
mod rand48;
mod replies;
pub mod stored;
#[cfg(test)]
mod tests;

pub use code::{Code, Registered, digest};
pub use interpreter::{Host, Invocation, check, functions, new_functions, run};
pub use limits::{Limits, MAX_MEMORY};

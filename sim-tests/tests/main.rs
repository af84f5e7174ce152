//! The checks of the source tree.

mod docs;
mod imports;
mod marks;
mod replay_line;
mod tidy;

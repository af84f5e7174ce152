//! What the machine shares with the tasks of its server. It is in one member's memory and is not
//! replicated. No result of a command depends on it. It knows only the formats.

pub mod awaited;
pub mod bells;
pub mod brake;
pub mod door;
pub mod heat;
pub mod kept;
pub mod limits;
pub mod line;
pub mod searches;
pub mod wakeup;

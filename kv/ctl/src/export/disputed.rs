//! Names the keys of an export that [not every server can read](dump::is_disputed).

use crate::Io;
use crate::args::Loader;
use crate::data::shown_bytes;
use kv_redis::dump;

/// Keys that the warning names.
const NAMED: usize = 10;

#[derive(Default)]
pub(super) struct Disputed {
    names: Vec<String>,
    count: usize,
}

impl Disputed {
    pub fn see(&mut self, name: &[u8], payload: &[u8]) {
        if dump::is_disputed(payload) {
            self.count += 1;
            self.names
                .extend((self.count <= NAMED).then(|| shown_bytes(name)));
        }
    }

    pub fn warn(&self, loader: Loader, io: &mut Io<'_>) {
        let advice = match loader {
            _ if self.count == 0 => return,
            Loader::Redis7 => {
                "This export suits Redis 7. Redis 8.8 and Valkey 9.1 can crash on it: give them an RDB file \
                 --for redis-8 or --for valkey"
            }
            Loader::Redis8 | Loader::Valkey => {
                "This export suits Redis 8.8 and Valkey 9.1. Earlier versions can crash on it: give them one \
                 --for redis-7"
            }
        };
        let more = match self.count - self.names.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        io.note(format_args!(
            "warning: servers store an element of 16378 or 2097146 bytes in different ways, and these streams have \
             one: {}{more}. {advice}",
            self.names.join(", ")
        ));
    }
}

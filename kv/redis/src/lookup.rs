//! From the words of a command on collections back to their row in the table.

use crate::commands::base::sent::Sent;
use crate::commands::base::words::Words;
use crate::table::{self, Command};
use serde::{Deserialize, Deserializer, de};

impl Words {
    /// Its row.
    pub fn row(&self) -> &'static Command {
        table::named(&self.sent().words).expect("words are made from a row")
    }
}

impl<'de> Deserialize<'de> for Words {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Words, D::Error> {
        let sent = Sent::deserialize(deserializer)?;
        table::named(&sent.words)
            .and_then(|row| Words::new(row.executor()?, sent))
            .ok_or_else(|| de::Error::custom("not a command on collections that this build has"))
    }
}

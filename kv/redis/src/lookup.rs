//! From the words of a command on collections back to their row in the table.

use crate::commands::base::sent::Sent;
use crate::commands::base::words::Words;
use crate::table::{self, Command};
use bytes::Bytes;
use serde::{Deserialize, Deserializer, de};
use smallvec::SmallVec;

impl Words {
    /// Its row.
    pub fn row(&self) -> &'static Command {
        table::named(&self.sent().words).expect("words are made from a row")
    }
}

/// `None`: it is no command on collections that this build has.
fn resolve(sent: Sent) -> Option<Words> {
    Words::new(table::named(&sent.words)?.executor()?, sent)
}

impl<'de> Deserialize<'de> for Words {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Words, D::Error> {
        resolve(Deserialize::deserialize(deserializer)?)
            .ok_or_else(|| de::Error::custom("not a command on collections that this build has"))
    }
}

/// [`Words`] that are still slices of the bytes from which they were decoded. It is for a decoder
/// that chooses where their copies go.
#[derive(Deserialize)]
pub struct BorrowedWords<'a>(#[serde(borrow)] Sent<SmallVec<&'a [u8], 8>>);

impl BorrowedWords<'_> {
    /// The command, with the words that `copy` makes. `None`: it is no command on collections that
    /// this build has.
    pub fn to_words(&self, mut copy: impl FnMut(&[u8]) -> Bytes) -> Option<Words> {
        let words = self.0.words.iter().map(|word| copy(word));
        resolve(self.0.with_words(words.collect()))
    }
}

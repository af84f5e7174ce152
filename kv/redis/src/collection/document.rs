//! A JSON document is its compact text. A short one is the rest of its head. A long one is the only
//! item of its tree, so it is moved, renamed, saved and deleted in pages, as any collection is.

use super::Collection;
use super::db::{CommandResult, reading};
use crate::{Keyspace, Kind, Reply};
use bytes::Bytes;
use kv_thresholds::Threshold;

impl Collection<'_> {
    /// The text of a document, if its key exists.
    pub(crate) fn document(&self) -> CommandResult<Option<Bytes>> {
        match self.len() {
            0 => Ok(self.exists().then(|| self.rest.clone())),
            _ => self.main.get(0).map(Some),
        }
    }

    /// Stores another text. The pages of the old one are not read: the store deletes them later.
    pub(crate) fn save_document(&self, text: Bytes) -> CommandResult<()> {
        let mut new = self.emptied();
        match text.len() <= Threshold::HeadBytes.get() {
            true => new.rest = text,
            false => new.main.insert(0, &text)?,
        }
        new.save()
    }
}

/// What an index reads of a key: the text of JSON, or fields of a hash with their values.
/// Without `names` those are all.
///
/// # Errors
/// That of the keyspace.
pub fn read_document<K: Keyspace>(
    keys: &mut K,
    key: &Bytes,
    kind: Kind,
    names: Option<&[&Bytes]>,
) -> Result<Reply, K::Error> {
    reading(keys, |db| {
        let own = Collection::open(db, key, kind)?;
        let pairs = match names {
            _ if kind == Kind::Json => return own.document().map(Reply::value),
            None => own.fields()?,
            Some(names) => {
                let pair =
                    |name: &&Bytes| Ok(own.field(name)?.map(|value| ((*name).clone(), value)));
                let each = names.iter().map(pair).filter_map(CommandResult::transpose);
                each.collect::<CommandResult<_>>()?
            }
        };
        let pair = |(field, value)| (Reply::Bulk(field), Reply::Bulk(value));
        Ok(Reply::Map(pairs.into_iter().map(pair).collect()))
    })
}

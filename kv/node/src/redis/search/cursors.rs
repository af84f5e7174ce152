//! `WITHCURSOR` and `FT.CURSOR`. A cursor stays on the server that has coordinated its search, and
//! its id tells other servers where that is.

use super::{Call, Index, exactly};
use crate::server::peers;
use crate::server::service::search::Cursors;
use bytes::Bytes;
use kv_redis::Reply;
use kv_search::cursor::{Cursor, CursorAction, CursorBatch};
use kv_search::{CommandResult, Definition};
use world::codec::{decode_versioned, encode_versioned};

impl Call {
    /// Returns the reply with the first rows of a cursor, and keeps the others.
    pub(super) fn open_cursor(&self, index: &Index, mut cursor: Cursor) -> CommandResult<Reply> {
        let (batch, service) = (cursor.read(0), self.context.service());
        let place = (service.group, service.replica.identity().node);
        let (index, account) = (Definition::id(&index.encoded), self.context.account());
        let open = || (service.searcher.cursors).open(place, index, cursor, account);
        let id = (batch.left > 0).then(open).transpose()?;
        Ok(batch.reply(id.unwrap_or(0), self.protocol))
    }

    /// Executes `FT.CURSOR`.
    pub(super) async fn cursor(&self, args: &[Bytes]) -> CommandResult<Reply> {
        let (action, name, id) = CursorAction::parse(args)?;
        let index = Definition::id(&self.index(name).await?.encoded);
        let batch = match self
            .context
            .service()
            .searcher
            .cursors
            .act(index, id, action, false)
        {
            None => {
                self.context
                    .in_time(self.forward(index, id, action))
                    .await??
            }
            here => here,
        };
        match (action, batch) {
            (CursorAction::Delete, Some(_)) => Ok(Reply::ok()),
            (CursorAction::Delete, None) => exactly("Cursor does not exist"),
            (_, Some(batch)) => Ok(batch.reply(id, self.protocol)),
            (_, None) => exactly(format!(
                "Cursor not found, id: {id}: it has ended or expired, or its server has stopped or \
                 left the cluster"
            )),
        }
    }

    /// Asks the servers that may have a cursor. A read is sent only once, because it moves the
    /// cursor.
    async fn forward(
        &self,
        index: u64,
        id: u64,
        action: CursorAction,
    ) -> CommandResult<Option<CursorBatch>> {
        let request = |action| encode_versioned(&peers::Request::Cursor(index, id, action));
        let wait = self.context.timeout() / 2;
        let links = (self.topology).links(|group, node| Cursors::may_be_on(id, group, node));
        let mut result = Ok(None);
        for link in links.await {
            let answer = link.call(peers::CHANNEL, request(action), wait);
            match answer
                .await
                .map(|answer| decode_versioned::<Option<CursorBatch>>(&answer).flatten())
            {
                Ok(None) => {}
                Ok(Some(batch)) => {
                    // If the confirmation is lost, the next read fails.
                    if batch.left > 0 {
                        let confirmation = request(CursorAction::Confirm(batch.left));
                        let _ = link.call(peers::CHANNEL, confirmation, wait / 2).await;
                    }
                    return Ok(Some(batch));
                }
                Err(_) => {
                    result = exactly(format!(
                        "Cursor not found, id: {id}: its server does not answer, and rows may be \
                         lost. Run the aggregation again"
                    ));
                }
            }
        }
        result
    }
}

//! Consecutive reads of a connection. They take effect in their order, or at one moment.

use super::{Done, LongRead, Session};
use crate::redis::keys;
use crate::redis::store::Unread;
use kv_redis::{Read, Reply};
use kv_thresholds::Threshold;
use world::net::BoxFuture;

/// Reads that were begun one after the other. There is at least one.
pub(in crate::redis) struct Reads {
    all: Vec<Read>,
    read_only: bool,
    /// An attempt to serve them together has come to little, and so would the next.
    has_failed: bool,
}

impl Reads {
    pub(in crate::redis) fn push(&mut self, read: Read) {
        self.all.push(read);
    }
}

impl Session {
    pub(in crate::redis) fn reads(&self, first: Read) -> Reads {
        Reads {
            all: vec![first],
            read_only: self.read_only,
            has_failed: false,
        }
    }

    /// Carries out the first reads, at least one. Returns the others too.
    pub(in crate::redis) fn read_some(
        &self,
        mut reads: Reads,
    ) -> BoxFuture<(Vec<Done>, Option<Reads>)> {
        let (store, read_only) = (self.store(), reads.read_only);
        Box::pin(async move {
            let short = Threshold::LongReply.get();
            let together = store.read_some(&reads.all, read_only, &mut reads.has_failed);
            let mut found = together.await;
            if found.is_empty() {
                // Boxed, or the future of every GET would be larger.
                let alone = Box::pin(keys::read(&store, reads.all[0].clone(), read_only, short));
                found.push(alone.await);
            }
            // A long one takes effect when it is repeated, so no short one may follow it.
            let is_long = |found: &&Result<Reply, Unread>| matches!(found, Err(Unread::Long(_)));
            let short = found.iter().take_while(|found| !is_long(found)).count();
            found.truncate(short + found[short..].iter().take_while(is_long).count());
            let first = reads.all.drain(..found.len()).zip(found);
            let done = first.map(|(read, found)| Done::read(found, read, read_only));
            (done.collect(), (!reads.all.is_empty()).then_some(reads))
        })
    }

    /// Repeats a read whose reply is long. `Err`: it has become longer.
    pub(in crate::redis) async fn repeat(&self, long: &LongRead) -> Result<Reply, usize> {
        world::mark!("read: a long one is repeated");
        let (read, mut store) = (long.read.clone(), self.store());
        // Finding the length of a collection has taken as long as reading it will.
        if long.room() > long.bytes || long.bytes > kv_redis::MAX_VALUE {
            store = store.anew(std::time::Duration::ZERO);
        }
        match keys::read(&store, read, long.read_only, long.room()).await {
            Ok(reply) | Err(Unread::Error(reply)) => {
                self.calls.count_long(&long.read, &reply);
                Ok(reply)
            }
            Err(Unread::Long(bytes)) => Err(bytes),
        }
    }
}

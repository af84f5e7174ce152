//! One read of keys in several shards. It looks twice, and takes locks only if its keys keep
//! changing. Then it shares them with all others that want those keys.

use super::Store;
use super::refusal::Refusal;
use crate::redis::routing::Plain;
use kv_client::api::{Op, Outcome};
use kv_client::capacity::are_many;
use kv_client::{Client, Fits, WriteError, slot};
use kv_redis::{Read, Reply};

impl Store {
    /// The reply, or its bytes if they do not fit.
    pub(super) async fn read_spread(
        &self,
        read: &Read,
        shards: u32,
        fits: &Fits,
    ) -> Result<Result<Reply, u64>, Refusal> {
        let (keys, batches) = (read.key_list(), &self.port.routing.batches);
        let alone =
            |client: Client| async move { client.read_fitting(read.clone(), fits.clone()).await };
        if are_many(keys.len()) {
            return self.any_group().carry_across(&[], alone).await;
        }
        let named = Vec::from_iter(keys.iter().map(|key| slot::shard(key, shards)));
        if !batches.is_contended(&keys) {
            let look =
                |client: Client| async move { client.read_unlocked(read, fits.clone()).await };
            match self.any_group().carry_across(&named, look).await? {
                Some(reply) => return Ok(reply),
                None => batches.note_contention(),
            }
        }
        let job = Plain::new(vec![Op::Redis(kv_redis::Op::Read(read.clone()))]);
        let share = |client: Client| async move {
            match batches.submit(job, shards, client.timeout()).await {
                Ok(mut outcomes) => Ok(outcomes.pop()),
                // A read has no effect.
                Err((WriteError::Unknown(why) | WriteError::Unavailable(why), _)) => {
                    Err(WriteError::Unavailable(why))
                }
                Err((WriteError::Invalid(_) | WriteError::Full(_), _)) => Ok(None),
            }
        };
        if let Some(Outcome::Reply(reply)) = self.any_group().carry_across(&named, share).await? {
            let size = reply.size();
            return Ok(fits(size).then_some(reply).ok_or(size as u64));
        }
        // A read may have a longer reply than a write.
        self.any_group().carry_across(&named, alone).await
    }
}

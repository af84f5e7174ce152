//! How the server's own tasks read the state of their member.

use super::machine::KvMachine;
use crate::formats::query::{Answer, Query};
use raft::Replica;

/// The answer to a query in the present state of this member, which may be stale. `T` is what the
/// [`Query`] names as its answer. `None`: the replica has stopped, or has no room for answers.
pub async fn inspect<T: TryFrom<Answer>>(replica: &Replica<KvMachine>, query: Query) -> Option<T> {
    let (answer, _charge) = replica.inspect_typed(query).await.ok()?;
    answer.try_into().ok()
}

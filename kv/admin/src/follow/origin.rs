//! Remembers the addresses of the source, so that a wrong URL does not replace the copied keys.
//!
//! A Redis has no identity that outlasts a restart. So the source is whatever the same addresses
//! lead to, as for a replica of Redis, or else a server that continues its replication history.

use super::notice::Stop;
use super::source::{Finder, Source};
use super::state::{self, origin_key};
use kv_client::Client;
use kv_wire::txn::Claims;
use kv_wire::txn::workspace::Workspace;
use std::collections::BTreeSet;

/// The addresses of a source, each with the master's name if it is that of a Sentinel.
type Names = BTreeSet<String>;

fn names(source: &Source) -> Names {
    let name = |address: &String| match &source.master_name {
        Some(master) => format!("{master} at {address}"),
        None => address.clone(),
    };
    source.addresses.iter().map(name).collect()
}

/// The addresses that the cluster has followed, if the source has none of them.
async fn other_names(client: &Client, source: &Source) -> Result<Option<String>, Stop> {
    let stored: Option<Names> = state::decoded(client.get(&origin_key()).await?)?;
    let other = stored.filter(|stored| stored.is_disjoint(&names(source)));
    Ok(other.map(|other| Vec::from_iter(other).join(", ")))
}

/// Stores the addresses of the source. `keeps`: the stored ones stay valid.
pub(super) async fn record(client: &Client, source: &Source, keeps: bool) -> Result<(), Stop> {
    let names = names(source);
    let record = move |keys: &mut Workspace<'static>| {
        let stored: Option<Names> = state::get(keys, &origin_key())?;
        let kept = stored.filter(|_| keeps).unwrap_or_default();
        state::put(keys, &origin_key(), &(&kept | &names))
    };
    state::transact(client, Claims::new(), vec![origin_key()], false, record).await
}

/// Refuses another Redis than the copy is made of.
pub(super) async fn check_followed(client: &Client, source: &Source) -> Result<(), Stop> {
    let Some(followed) = other_names(client, source).await? else {
        return Ok(());
    };
    let position = match state::lane(client, 0).await {
        Err(Stop::Lost) => None,
        lane => lane?.position,
    };
    let mut finder = Finder::new(source);
    let master = finder.masters().await?.swap_remove(0).address;
    let info = finder.replication(&master).await?;
    let histories = ["master_replid", "master_replid2"].map(|field| info.get(field));
    match position.is_some_and(|position| histories.contains(&&position.id[..])) {
        true => Ok(()),
        false => Err(Stop::Refused(format!(
            "this cluster follows {followed}, and {master} does not continue that Redis. Correct \
             the URL, or let `kvctl follow --anew` replace all keys with those of {master}"
        ))),
    }
}

/// Refuses to confirm a cut-over for another Redis than it was made from.
pub(super) async fn check_finished(client: &Client, source: &Source) -> Result<(), Stop> {
    match other_names(client, source).await? {
        None => Ok(()),
        Some(followed) => Err(Stop::Refused(format!(
            "this cluster has cut over from {followed}. It has not followed the Redis that you \
             name, which still takes writes"
        ))),
    }
}

//! The HTTP and Sentinel ports of the servers of `up`. The cluster does not need them, so a server
//! whose port is taken runs without it.

use super::output::say;
use kv_ctl::plan::Server;
use std::collections::BTreeSet;
use tokio::net::TcpListener;

/// Distance from a server's port to its Sentinel port.
const SENTINEL: u16 = 2500;

/// Gives each server the HTTP port `offset` above its own, and each kv server a Sentinel port.
/// Returns the first HTTP address.
pub async fn assign(servers: &mut [Server], offset: Option<u16>) -> Option<String> {
    let own = |server: &Server| {
        let redis = server.redis.clone().into_iter().flatten();
        redis.chain([server.address.clone()])
    };
    let mut taken: BTreeSet<String> = servers.iter().flat_map(own).collect();
    let mut page = None;
    if let Some(offset) = offset {
        let without;
        (page, without) = open(servers.iter_mut(), "--http", offset, &mut taken).await;
        if !without.is_empty() {
            say(format_args!(
                "note: no HTTP for {without}: the port {offset} above is not free; choose another --http-offset"
            ));
        }
    }
    let of_redis = servers.iter_mut().filter(|server| server.redis.is_some());
    let (_, without) = open(of_redis, "--sentinel", SENTINEL, &mut taken).await;
    if !without.is_empty() {
        say(format_args!(
            "note: no Sentinel port for {without}: the port {SENTINEL} above is not free"
        ));
    }
    page
}

/// Gives servers a flag with the port at an offset. Returns the first address, and the names of
/// those that have none.
async fn open(
    servers: impl Iterator<Item = &mut Server>,
    flag: &str,
    offset: u16,
    taken: &mut BTreeSet<String>,
) -> (Option<String>, String) {
    let (mut first, mut without) = (None, Vec::new());
    for server in servers {
        match free_above(&server.address, offset).await {
            Some(address) if taken.insert(address.clone()) => {
                server.args.push(format!("{flag}={address}"));
                first.get_or_insert(address);
            }
            _ => without.push(server.name.clone()),
        }
    }
    (first, without.join(", "))
}

async fn free_above(address: &str, offset: u16) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    let address = format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(offset)?);
    TcpListener::bind(&address).await.ok()?;
    Some(address)
}

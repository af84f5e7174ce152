//! The HTTP ports of the servers of `up`. The cluster does not need them, so a server whose port is
//! taken runs without one.

use crate::output::say;
use kv::ctl::plan::Server;
use std::collections::BTreeSet;
use tokio::net::TcpListener;

/// Gives each server the HTTP port `offset` above its own. Returns the first one's address.
pub async fn assign(servers: &mut [Server], offset: Option<u16>) -> Option<String> {
    let offset = offset?;
    let own = |server: &Server| {
        let redis = server.redis.clone().into_iter().flatten();
        redis.chain([server.address.clone()])
    };
    let planned: BTreeSet<String> = servers.iter().flat_map(own).collect();
    let (mut first, mut without) = (None, Vec::new());
    for server in servers {
        match free_above(&server.address, offset).await {
            Some(address) if !planned.contains(&address) => {
                server.args.push(format!("--http={address}"));
                first.get_or_insert(address);
            }
            _ => without.push(server.name.clone()),
        }
    }
    if !without.is_empty() {
        say(format_args!(
            "note: no HTTP for {}: the port {offset} above is not free; choose another --http-offset",
            without.join(", ")
        ));
    }
    first
}

async fn free_above(address: &str, offset: u16) -> Option<String> {
    let (host, port) = address.rsplit_once(':')?;
    let address = format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(offset)?);
    TcpListener::bind(&address).await.ok()?;
    Some(address)
}

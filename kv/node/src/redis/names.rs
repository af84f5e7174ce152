//! The ids and addresses of servers, as Redis clients expect them.

use xxhash_rust::xxh3::xxh3_128_with_seed;

/// The name of a member, 40 hex digits: the same wherever it is asked for. Node 0 is the group.
pub(super) fn id(group: u64, node: u64) -> String {
    let name = [group.to_le_bytes(), node.to_le_bytes()].concat();
    let (one, two) = (xxh3_128_with_seed(&name, 1), xxh3_128_with_seed(&name, 2));
    format!("{one:032x}{:08x}", two as u32)
}

pub(super) fn host_and_port(address: &str) -> (String, i64) {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let host = host.trim_start_matches('[').trim_end_matches(']');
    (host.to_owned(), port.parse().unwrap_or(0))
}

/// The channel on which clients of Sentinel hear of a new master.
pub(super) const SWITCH: &[u8] = b"+switch-master";
/// go-redis subscribes to this one in the same command. No server sends anything there.
pub(super) const RECONFIGURED: &[u8] = b"+replica-reconf-done";

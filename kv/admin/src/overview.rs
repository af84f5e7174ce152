//! The autopilot, the indexes, and the hottest and largest keys as JSON, for `kvctl` and the page.

use crate::survey::{Index, Keys};
use crate::table::shown_bytes;
use ctrler::autopilot::{Entry, Overview};
use ctrler::report::Rate;
use serde_json::{Value, json};

/// Keys of each kind that are shown.
pub const SHOWN: usize = 10;

/// An index. Its name and its prefixes are shown as keys are.
pub fn index_json(index: &Index) -> Value {
    json!({
        "name": shown_bytes(&index.name),
        "prefixes": Vec::from_iter(index.prefixes.iter().map(|own| shown_bytes(own))),
        "documents": index.documents,
        "failures": index.failures,
        "bytes": index.bytes,
        "backfill_percent": index.backfill,
    })
}

/// A rate in events per second.
pub fn per_second(per_minute: u64) -> f64 {
    (per_minute as f64 / 6.0).round() / 10.0
}

/// An entry of the autopilot's log.
pub fn entry_json(entry: &Entry) -> Value {
    json!({
        "at_ms": entry.unix_ms,
        "group": entry.group,
        "action": entry.action,
        "reason": entry.reason,
        "text": entry.text,
        "dry": entry.is_dry,
    })
}

/// The overview of the autopilot.
pub fn autopilot_json(overview: &Overview) -> Value {
    let (settings, outlook) = (overview.settings, &overview.outlook);
    let spares = overview.spares.iter().map(|spare| {
        let server = &spare.server;
        json!({
            "address": server.address,
            "program": if spare.is_controller { "ctrler" } else { "kv" },
            "zone": (!server.zone.is_empty()).then_some(&server.zone),
            "machine": server.machine,
            "disk_bytes": (server.capacity < u64::MAX).then_some(server.capacity),
            "obstacle": spare.obstacle,
        })
    });
    let missing = outlook.missing.iter().map(|(group, address, time)| {
        json!({ "group": group, "address": address, "for_ms": time.as_millis() as u64 })
    });
    let waits = outlook.waits.iter();
    let waits = waits.map(|of| json!({ "group": of.group, "cause": of.cause, "text": of.text }));
    let copies = overview.copies.iter();
    let copies = copies.map(|(group, address)| json!({ "group": group, "address": address }));
    let drains = overview.drains.iter().map(|drain| {
        let ends_in = drain.ends_in.map(|time| time.as_millis() as u64);
        json!({ "machine": drain.machine, "ends_in_ms": ends_in, "groups": drain.groups })
    });
    json!({
        "mode": settings.mode.name(),
        "replace_after_ms": settings.replace_after.as_millis() as u64,
        "grow": settings.grows,
        "keep_spares": settings.keeps,
        "preferred_zone": overview.preferred_zone,
        "spares": spares.collect::<Vec<_>>(),
        "missing": missing.collect::<Vec<_>>(),
        "waits": waits.collect::<Vec<_>>(),
        "copies": copies.collect::<Vec<_>>(),
        "drains": drains.collect::<Vec<_>>(),
        "wanted_groups": overview.wanted_groups,
        "forming": overview.forming,
        "unconfirmed_ctrlers": overview.unconfirmed,
        "log": overview.log.iter().map(entry_json).collect::<Vec<_>>(),
    })
}

/// The first [`SHOWN`] keys of each kind that pass `is_shown`.
pub fn keys_json(keys: &Keys, is_shown: impl Fn(&[u8]) -> bool) -> Value {
    let named = |key: &[u8]| {
        let (database, name) = kv_redis::database::split(key);
        let mut row = json!({ "database": database, "shown": shown_bytes(name) });
        match std::str::from_utf8(name) {
            Ok(text) => row["key"] = text.into(),
            Err(_) => {
                let digits = name.iter().map(|byte| format!("{byte:02x}"));
                row["key_hex"] = String::from_iter(digits).into();
            }
        }
        row
    };
    let hot = |(key, Rate { reads, writes }): &(bytes::Bytes, Rate)| {
        let mut row = named(key);
        (row["reads"], row["writes"]) = (per_second(*reads).into(), per_second(*writes).into());
        row
    };
    let large = |(key, bytes): &(bytes::Bytes, u64)| {
        let mut row = named(key);
        row["bytes"] = json!(bytes);
        row
    };
    let hottest = keys.hottest.iter().filter(|(key, _)| is_shown(key));
    let largest = keys.largest.iter().filter(|(key, _)| is_shown(key));
    json!({
        "hottest": hottest.take(SHOWN).map(hot).collect::<Vec<_>>(),
        "largest": largest.take(SHOWN).map(large).collect::<Vec<_>>(),
        "searched_shards": keys.searched,
    })
}

//! The settings of the instruments, which CONFIG SET changes. They last until the server ends.

use super::Instruments;
use super::slowlog::MAX_ENTRIES;
use crate::redis::errors::set_failed;
use bytes::Bytes;
use kv_redis::{Reply, number};
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

struct Setting {
    name: &'static str,
    range: RangeInclusive<i64>,
    get: fn(&Instruments) -> i64,
    set: fn(&Instruments, i64),
}

static SETTINGS: [Setting; 5] = [
    Setting {
        name: "latency-monitor-threshold",
        range: 0..=i64::MAX,
        get: |of| of.measures().spikes.threshold_ms() as i64,
        set: |of, ms| of.measures().spikes.set_threshold_ms(ms as u64),
    },
    Setting {
        name: "slowlog-log-slower-than",
        range: -1..=i64::MAX,
        get: |of| of.slowlog.threshold(),
        set: |of, micros| of.slowlog.set_threshold(micros),
    },
    Setting {
        name: "slowlog-max-len",
        range: 0..=MAX_ENTRIES,
        get: |of| of.slowlog.most() as i64,
        set: |of, most| of.slowlog.set_most(most as usize),
    },
    Setting {
        name: "timeout",
        range: 0..=i32::MAX as i64,
        get: |of| (of.idle_ms.load(Relaxed) as u64).div_ceil(1000) as i64,
        set: |of, seconds| of.idle_ms.store(1000 * seconds, Relaxed),
    },
    Setting {
        name: "tracking-table-max-keys",
        range: 0..=i64::MAX,
        get: |of| of.most_tracked.load(Relaxed),
        set: |of, most| of.most_tracked.store(most, Relaxed),
    },
];

fn find(name: &[u8]) -> Option<&'static Setting> {
    let mut all = SETTINGS.iter();
    all.find(|setting| name.eq_ignore_ascii_case(setting.name.as_bytes()))
}

pub(super) fn is_known(name: &[u8]) -> bool {
    find(name).is_some()
}

impl Instruments {
    /// Most names that the server tracks for clients that cache.
    pub(in crate::redis) fn most_tracked(&self) -> usize {
        match self.most_tracked.load(Relaxed) {
            0 => usize::MAX,
            most => most as usize,
        }
    }

    /// Time after which an idle connection is closed.
    pub(in crate::redis) fn idle_timeout(&self) -> Option<Duration> {
        let ms = self.idle_ms.load(Relaxed);
        (ms > 0).then(|| Duration::from_millis(ms as u64))
    }

    /// Names and values, for CONFIG GET.
    pub(in crate::redis) fn settings(&self) -> impl Iterator<Item = (&'static str, String)> {
        let shown = |setting: &Setting| (setting.name, (setting.get)(self).to_string());
        SETTINGS.iter().map(shown)
    }

    /// CONFIG SET name value …: all of them, or none.
    pub(super) fn set(&self, args: &[Bytes]) -> Reply {
        match changes(args) {
            Ok(changes) => {
                for (setting, value) in changes {
                    (setting.set)(self, value);
                }
                Reply::ok()
            }
            Err(error) => error,
        }
    }
}

fn changes(args: &[Bytes]) -> Result<Vec<(&'static Setting, i64)>, Reply> {
    let (pairs, []) = args.as_chunks::<2>() else {
        return Err(Reply::error("syntax error"));
    };
    let mut changes: Vec<(&Setting, i64)> = Vec::new();
    for [name, value] in pairs {
        let Some(setting) = find(name) else {
            let names = SETTINGS.each_ref().map(|setting| setting.name).join(", ");
            return Err(Reply::error(format_args!(
                "the settings of a server are its flags: see 'kv --help'. CONFIG SET failed: it knows \
                 {names}, and outside a transaction maxmemory, maxmemory-policy and \
                 notify-keyspace-events"
            )));
        };
        let (name, range) = (setting.name, &setting.range);
        let why = match number::integer(value) {
            _ if changes.iter().any(|(one, _)| one.name == name) => "duplicate parameter".into(),
            Some(value) if range.contains(&value) => {
                changes.push((setting, value));
                continue;
            }
            Some(_) => {
                let (least, most) = (range.start(), range.end());
                format!("argument must be between {least} and {most} inclusive")
            }
            None => "argument couldn't be parsed into an integer".into(),
        };
        return Err(set_failed(name, why));
    }
    Ok(changes)
}

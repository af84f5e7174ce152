//! Prints what a copier, a comparison or a cut-over tells, without repeating itself.

use crate::Io;
use crate::data::put_bytes;
use kv_admin::follow::{Difference, Notice, Phase, Progress};
use kv_admin::table::{shown_bytes, size};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};
use std::time::Duration;
use world::clock::{Instant, now};

/// How long the same warning is not repeated.
const WARNING_PAUSE: Duration = Duration::from_secs(60);
/// How long the progress of a lane in the same phase is not repeated.
const PROGRESS_PAUSE: Duration = Duration::from_secs(5);
/// Most warnings within [`WARNING_PAUSE`], and most keys that are named as different.
const MOST: usize = 100;

pub(super) struct Printer<'a, 'io> {
    io: &'a mut Io<'io>,
    is_json: bool,
    warned: BTreeMap<String, Instant>,
    shown: BTreeMap<usize, (Discriminant<Phase>, Instant)>,
    counted: Instant,
    /// The first keys that differ.
    pub differing: Vec<Value>,
}

impl<'a, 'io> Printer<'a, 'io> {
    pub fn new(io: &'a mut Io<'io>, is_json: bool) -> Self {
        Printer {
            io,
            is_json,
            warned: BTreeMap::new(),
            shown: BTreeMap::new(),
            counted: now(),
            differing: Vec::new(),
        }
    }

    pub fn take(&mut self, notice: Notice) {
        match notice {
            Notice::Note(note) => self.io.note(note),
            Notice::Warning(warning) => self.warn(warning),
            Notice::Progress(lane, progress) => self.show(lane, &progress),
            Notice::Compared(keys) if self.counted.elapsed() >= PROGRESS_PAUSE => {
                self.counted = now();
                self.io.note(format_args!("{keys} keys so far"));
            }
            Notice::Compared(_) => {}
            Notice::Differs(..) if self.differing.len() >= MOST => {}
            Notice::Differs(database, key, difference) => {
                let (kind, words) = match difference {
                    Difference::Missing => ("missing", "is only in the source"),
                    Difference::Extra => ("extra", "is only in the cluster"),
                    Difference::Value => ("value", "has another value"),
                    Difference::Deadline => ("deadline", "expires at another time"),
                    Difference::LeftOut => ("left_out", "is none that Holdfast can hold"),
                };
                if !self.is_json {
                    self.line(format!(
                        "database {database}: {} {words}",
                        shown_bytes(&key)
                    ));
                }
                let mut found = Map::from_iter([
                    ("db".into(), database.into()),
                    ("difference".into(), kind.into()),
                ]);
                put_bytes(&mut found, "key", &key);
                self.differing.push(found.into());
            }
        }
    }

    /// A copier goes on although nobody reads.
    fn line(&mut self, line: impl std::fmt::Display) {
        let _ = writeln!(self.io.out, "{line}").and_then(|()| self.io.out.flush());
    }

    fn warn(&mut self, warning: String) {
        self.warned
            .retain(|_, since| since.elapsed() < WARNING_PAUSE);
        if self.warned.len() < MOST && !self.warned.contains_key(&warning) {
            self.io.note(format_args!("warning: {warning}"));
            self.warned.insert(warning, now());
            if self.warned.len() == MOST {
                self.io
                    .note("warning: further ones are not shown for a minute");
            }
        }
    }

    fn show(&mut self, lane: usize, progress: &Progress) {
        if progress.is_losing() {
            self.warn(format!(
                "{} writes faster than the cluster applies, so the copier cannot catch up. Wait for a quieter \
                 time, or give the cluster faster machines",
                progress.master
            ));
        }
        let phase = discriminant(&progress.phase);
        let is_known =
            |(last, since): &(_, Instant)| *last == phase && since.elapsed() < PROGRESS_PAUSE;
        if self.is_json {
            self.line(as_json(progress));
        } else if !self.shown.get(&lane).is_some_and(is_known) && !progress.master.is_empty() {
            self.shown.insert(lane, (phase, now()));
            self.line(format!("{}: {}", progress.master, as_text(progress)));
        }
    }
}

fn as_text(
    Progress {
        phase,
        bytes,
        time,
        trend,
        backlog,
        ..
    }: &Progress,
) -> String {
    let doing = match phase {
        Phase::Connecting => return "not connected".into(),
        Phase::Receiving(0) => return "waiting for its copy".into(),
        Phase::Receiving(bytes) => return format!("receiving its copy, {} so far", size(*bytes)),
        Phase::Loading(read, all) => format!("loading its copy, {} of {}", size(*read), size(*all)),
        Phase::Following => "following".into(),
    };
    let mut text = format!("{doing}; lag {:.1} s, {}", time.as_secs_f64(), size(*bytes));
    if !time.is_zero() {
        let way = if *trend > 0 { "growing" } else { "shrinking" };
        text += &format!(", {way} by {}/s", size(trend.unsigned_abs()));
    }
    if let Some(backlog) = backlog.filter(|backlog| backlog.as_secs() < 3600) {
        text += &format!("; its backlog lasts {:.0} s", backlog.as_secs_f64());
    }
    text
}

fn as_json(progress: &Progress) -> Value {
    let phase = match progress.phase {
        Phase::Connecting => "connecting",
        Phase::Receiving(_) => "receiving",
        Phase::Loading(..) => "loading",
        Phase::Following => "following",
    };
    let has_lag = matches!(progress.phase, Phase::Loading(..) | Phase::Following);
    json!({
        "master": progress.master,
        "phase": phase,
        "lag_bytes": has_lag.then_some(progress.bytes),
        "lag_ms": has_lag.then_some(progress.time.as_millis() as u64),
        "trend_bytes_per_s": has_lag.then_some(progress.trend),
        "backlog_ms": progress.backlog.map(|time| time.as_millis() as u64),
    })
}

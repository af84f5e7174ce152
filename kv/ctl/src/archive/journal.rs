//! What an archiver says while it runs. A cut that follows a cut is not worth a line.

use crate::table::{count, size};
use kv_admin::archive::moment;
use kv_admin::backup::Progress;
use serde_json::{Value, json};
use std::sync::Mutex;
use std::time::Duration;
use world::clock::{Instant, now};
use world::sync::lock;

/// A long copy shows its progress, and a failure that lasts is repeated, after this time.
const REMINDER: Duration = Duration::from_secs(30);

/// Turns the progress of an archiver into lines.
#[derive(Default)]
pub struct Journal(Mutex<State>);

#[derive(Default)]
struct State {
    /// The last thing that happened was a stored cut.
    is_well: bool,
    /// When the last line was given.
    said: Option<Instant>,
    /// Bytes of a full copy: those that are done, and all.
    copy: (u64, u64),
}

impl Journal {
    /// The line for a step, if it gets one.
    pub fn line(&self, progress: Progress) -> Option<String> {
        let state = &mut *lock(&self.0);
        let is_quiet = state.said.is_none_or(|said| said.elapsed() >= REMINDER);
        let line = match progress {
            Progress::Stage(_, bytes) => {
                state.copy = (0, bytes);
                (state.is_well || is_quiet).then(|| format!("copying all keys: {}", size(bytes)))?
            }
            Progress::Bytes(bytes) => {
                state.copy.0 += bytes;
                let (done, all) = state.copy;
                is_quiet.then(|| format!("copied {} of {}", size(done), size(all.max(done))))?
            }
            Progress::Note(note) => {
                let was_well = std::mem::take(&mut state.is_well);
                let is_first = was_well || state.said.is_none();
                (is_first || is_quiet).then(|| format!("warning: {note}"))?
            }
            Progress::Archived(cut) if !state.is_well => {
                state.is_well = true;
                let keys = count(cut.point().keys as usize, "key");
                let time = moment::format(cut.time_ms());
                format!("archiving: cut {} has {keys}, as of {time}", cut.number)
            }
            Progress::Retention(line) => return Some(line),
            Progress::Based(base) => {
                format!(
                    "stored a base of cut {}: {}",
                    base.number,
                    size(base.data.bytes)
                )
            }
            _ => return None,
        };
        state.said = Some(now());
        Some(line)
    }
}

/// The line of `--json` for a cut or a base.
pub(super) fn json(progress: &Progress) -> Option<Value> {
    let (kind, index) = match progress {
        Progress::Archived(index) => ("cut", index),
        Progress::Based(index) => ("base", index),
        _ => return None,
    };
    let mut line = super::list::cut_json(index);
    line["stored"] = json!(kind);
    Some(line)
}

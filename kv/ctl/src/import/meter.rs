//! How far an import is, on standard error if that is a terminal.

use indicatif::{ProgressBar, ProgressStyle};
use std::io::Read;

#[derive(Clone)]
pub(super) struct Meter(ProgressBar);

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template)
        .expect("a valid template")
        .progress_chars("=> ")
}

impl Meter {
    pub fn new() -> Meter {
        Meter(ProgressBar::no_length().with_style(style("{spinner} {msg} in {elapsed}")))
    }

    /// From now on it shows a bar for so many bytes.
    pub fn begin(&self, stage: &'static str, bytes: u64) {
        self.0.set_style(style(
            "{prefix:9} [{wide_bar}] {percent}%, {eta} left {msg}",
        ));
        self.0.set_prefix(stage);
        self.0.set_length(bytes);
        self.0.reset();
    }

    pub fn advance(&self, bytes: u64) {
        self.0.inc(bytes);
    }

    /// Advances with the bytes that are read.
    pub fn counting<R: Read>(&self, source: R) -> impl Read + use<R> {
        self.0.wrap_read(source)
    }

    pub fn show_keys(&self, keys: u64) {
        self.0.set_message(super::counted(keys, "key"));
    }

    /// Makes room for a line.
    pub fn suspend(&self, print: impl FnOnce()) {
        self.0.suspend(print);
    }

    pub fn clear(&self) {
        self.0.finish_and_clear();
    }
}

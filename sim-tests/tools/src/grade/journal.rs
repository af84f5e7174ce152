//! A file that gains a line for each finished step, so that an interrupted grade can continue.

use crate::tree::said;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Its first line says to which run it belongs.
pub(super) struct Journal {
    path: PathBuf,
}

impl Journal {
    pub(super) fn at(path: &Path) -> Journal {
        Journal { path: path.into() }
    }

    /// Its whole lines; none if there is no such file.
    pub(super) fn read(&self) -> Result<Vec<String>, String> {
        let text = match fs::read(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|e| said(&self.path, e))?,
        };
        let text = String::from_utf8_lossy(&text);
        let lines = text.split_inclusive('\n');
        let whole = lines.filter_map(|line| line.strip_suffix('\n'));
        Ok(whole.map(String::from).collect())
    }

    /// Replaces all its lines at once.
    pub(super) fn write(&self, lines: &[String]) -> Result<(), String> {
        let text = String::from_iter(lines.iter().flat_map(|line| [line, "\n"]));
        let new = self.path.with_extension("new");
        let written = fs::write(&new, text).and_then(|()| fs::rename(&new, &self.path));
        written.map_err(|e| said(&self.path, e))
    }

    /// Adds a line, in one write: several threads may do so at once.
    pub(super) fn add(&self, line: &str) -> Result<(), String> {
        let file = File::options().append(true).open(&self.path);
        let added = file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes()));
        added.map_err(|e| said(&self.path, e))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_was_cut_short_does_not_count() {
        let path = std::env::temp_dir().join(format!("journal-{}.txt", std::process::id()));
        let journal = Journal::at(&path);
        assert_eq!(journal.read().unwrap(), [""; 0]);
        fs::write(&path, "head\none\ntw").unwrap();
        journal.write(&journal.read().unwrap()).unwrap();
        journal.add("two").unwrap();
        assert_eq!(journal.read().unwrap(), ["head", "one", "two"]);
        fs::remove_file(path).unwrap();
    }
}

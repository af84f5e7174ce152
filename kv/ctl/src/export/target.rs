//! The file of an export. It gets its name when it is complete and synced, so an export that fails
//! leaves no file that looks whole, and spares the one before.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Removes what was written when it is dropped before [`Target::finish`].
pub(super) struct Target {
    file: File,
    /// Its name while it is written, and afterwards. `None` for a pipe or a device.
    names: Option<(PathBuf, PathBuf)>,
}

impl Target {
    pub(super) fn create(path: &Path) -> io::Result<Target> {
        if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
            let file = OpenOptions::new().write(true).open(path)?;
            return Ok(Target { file, names: None });
        }
        // A link stays one.
        let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        let partial = path.with_added_extension(format!("{:08x}.partial", rand::random::<u32>()));
        let mut options = OpenOptions::new();
        let file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&partial)?;
        let names = Some((partial, path));
        Ok(Target { file, names })
    }

    pub(super) fn file(&mut self) -> &mut File {
        &mut self.file
    }

    pub(super) fn finish(self) -> io::Result<()> {
        let Some((partial, path)) = &self.names else {
            return Ok(());
        };
        self.file.sync_all()?;
        fs::rename(partial, path)?;
        File::open(path.parent().unwrap_or(path))?.sync_all()
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some((partial, _)) = &self.names {
            let _ = fs::remove_file(partial);
        }
    }
}

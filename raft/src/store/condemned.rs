//! The file `CONDEMNED`, which names a damaged file of the state.

use world::disk::Disk;

const CONDEMNED: &str = "CONDEMNED";
/// The most bytes of `CONDEMNED`.
const MAX_NOTE: usize = 4096;

/// Notes that a file is damaged, as far as the disk allows. The server stops with the same error in
/// any case.
pub(super) fn condemn(disk: &Disk, number: u64, reason: &str) {
    let mut note = format!("{number}\n{reason}");
    note.truncate(note.floor_char_boundary(MAX_NOTE));
    let _ = disk.write_atomic(CONDEMNED, note.as_bytes());
}

/// Removes the note, when the file that it names is not in the state any more.
pub(super) fn acquit(disk: &Disk) {
    let _ = disk.remove(CONDEMNED);
}

/// The number of the file that the note names, and the reason.
pub(super) fn verdict(disk: &Disk) -> Option<(u64, String)> {
    let note = String::from_utf8(disk.read(CONDEMNED, MAX_NOTE).ok()?).ok()?;
    let (number, reason) = note.split_once('\n')?;
    Some((number.parse().ok()?, reason.to_owned()))
}

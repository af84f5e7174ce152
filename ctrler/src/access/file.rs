//! The file in which a server keeps the users, for a start at which no controller answers.
//!
//! ```text
//! USERS:   SHA-256 of the body, then the body: postcard of a versioned enum; then any records
//! record:  length of its body (u32, little-endian), 8 bytes of the SHA-256 of that body, then the
//!          body: postcard of a versioned patch
//! ```
//!
//! Controllers send patches from feature level 5 on. Each is appended and synced before the next,
//! so only the last can be torn. When the records would outgrow the table, the file is replaced.

use ctrler_client::users::patch::Patch;
use ctrler_client::users::{MAX_BYTES, Users};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};
use tracing::warn;
use world::codec::{decode_versioned, encode, encode_versioned};
use world::disk::{Disk, Open};
use world::sync::lock;

/// Name of the file, at the root of the data directory.
const FILE: &str = "USERS";
/// Bytes of a record's checksum.
const SUM: usize = 8;

#[derive(Serialize, Deserialize)]
enum Body<T> {
    /// `None`: the server has not heard who the users are.
    V1(Option<T>),
}

/// Where the next record goes.
#[derive(Clone, Copy)]
struct End {
    /// Bytes before the first record.
    table: usize,
    file: usize,
}

pub(super) struct UsersFile {
    disk: Disk,
    /// `None`: the file takes no record before it is replaced.
    end: Mutex<Option<End>>,
}

impl UsersFile {
    pub(super) fn new(disk: Disk) -> UsersFile {
        let end = Mutex::default();
        UsersFile { disk, end }
    }

    /// The users that were last saved.
    ///
    /// A directory gets this file before it gets a cluster. So one that has a cluster and no file
    /// is of a release without users.
    pub(super) async fn load(&self, has_cluster: bool) -> Result<Option<Users>, String> {
        let disk = self.disk.clone();
        let read = self.disk.job(move || disk.read(FILE, 3 * MAX_BYTES)).await;
        let bytes = match read {
            Ok(bytes) => bytes,
            Err(error) => match error.kind() {
                ErrorKind::NotFound if has_cluster => return Ok(Some(Users::default())),
                ErrorKind::NotFound => {
                    let written = self.write(None).await;
                    return written.map(|()| None).map_err(|error| error.to_string());
                }
                ErrorKind::InvalidData => Vec::new(),
                _ => return Err(error.to_string()),
            },
        };
        if let Some((users, end)) = parse(&bytes) {
            *lock(&self.end) = end;
            return Ok(users);
        }
        let path = self.disk.path(FILE);
        warn!(path = %path.display(), "damaged: keys are served once a controller has answered");
        Ok(None)
    }

    /// Adds a patch of the table that was last saved. False: the file must be replaced instead.
    pub(super) async fn append(&self, patch: &Patch) -> Result<bool, String> {
        let (record, end) = (record(patch), lock(&self.end).take());
        let Some(End { table, file }) = end.filter(|end| end.file + record.len() <= 2 * end.table)
        else {
            return Ok(false);
        };
        let (disk, grown) = (self.disk.clone(), file + record.len());
        let append = move || {
            let opened = disk.open(FILE, Open::Write)?;
            opened.write_all_at(&record, file as u64)?;
            opened.sync_data()
        };
        let Err(error) = self.disk.job(append).await else {
            *lock(&self.end) = Some(End { table, file: grown });
            return Ok(true);
        };
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::NotFound => Ok(false),
            _ => Err(error.to_string()),
        }
    }

    /// Replaces the file. False if the disk is full: the old file stays then.
    pub(super) async fn save(&self, users: Option<Arc<Users>>) -> Result<bool, String> {
        match self.write(users).await {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                warn!(%error, "the users cannot be saved yet");
                Ok(false)
            }
            Err(error) => Err(error.to_string()),
        }
    }

    async fn write(&self, users: Option<Arc<Users>>) -> io::Result<()> {
        let (disk, body) = (self.disk.clone(), encode(&Body::V1(users)));
        let bytes = [digest(&SHA256, &body).as_ref(), &body].concat();
        let (table, file) = (bytes.len(), bytes.len());
        *lock(&self.end) = None;
        let write = move || disk.write_atomic(FILE, &bytes);
        self.disk.job(write).await?;
        *lock(&self.end) = Some(End { table, file });
        Ok(())
    }
}

/// The users in a file, and its end unless that is torn. `None`: it is damaged.
fn parse(bytes: &[u8]) -> Option<(Option<Users>, Option<End>)> {
    let (sum, behind) = bytes.split_at_checked(SHA256_OUTPUT_LEN)?;
    let (Body::V1(mut users), mut rest) = postcard::take_from_bytes::<Body<Users>>(behind).ok()?;
    if digest(&SHA256, &behind[..behind.len() - rest.len()]).as_ref() != sum {
        return None;
    }
    let (table, file) = (bytes.len() - rest.len(), bytes.len());
    while let Some((body, behind)) = first_record(rest) {
        let patch: Patch = decode_versioned(body)?;
        patch.apply(users.as_mut().filter(|own| own.change == patch.after)?);
        rest = behind;
    }
    let is_last = (0..rest.len()).all(|at| first_record(&rest[at..]).is_none());
    is_last.then_some((users, rest.is_empty().then_some(End { table, file })))
}

fn record(patch: &Patch) -> Vec<u8> {
    let body = encode_versioned(patch);
    let (len, sum) = ((body.len() as u32).to_le_bytes(), digest(&SHA256, &body));
    [&len[..], &sum.as_ref()[..SUM], &body].concat()
}

/// The body of an intact record at the beginning, and what follows it.
fn first_record(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (sum, rest) = rest.split_at_checked(SUM)?;
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    (digest(&SHA256, body).as_ref()[..SUM] == *sum).then_some((body, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ctrler_client::users::User;
    use world::disk::{SimDisk, SimDiskOptions};
    use world::testing::block_on_test;

    /// Gives one of ten users another password.
    fn change(after: u128) -> Patch {
        let user = User::new(Some(format!("{after:0100}")), []);
        Patch {
            after,
            change: after + 1,
            by_name: [(format!("user{}", after % 10), Some(user))].into(),
        }
    }

    /// A disk with a file of ten users, and those.
    async fn saved() -> (SimDisk, UsersFile, Users) {
        let disk = SimDisk::new("d", 1, SimDiskOptions::default());
        let (file, mut users) = (UsersFile::new(disk.disk()), Users::default());
        (0..10).for_each(|after| change(after).apply(&mut users));
        assert_eq!(file.save(Some(users.clone().into())).await, Ok(true));
        (disk, file, users)
    }

    #[test]
    fn the_file_is_replaced_when_its_records_would_outgrow_the_table() {
        block_on_test(async {
            let (disk, _, mut users) = saved().await;
            let (first, mut replaced) = (disk.read(FILE).expect("a file").len(), 0);
            for after in 10..50 {
                disk.power_fail();
                let file = UsersFile::new(disk.disk());
                assert_eq!(file.load(true).await, Ok(Some(users.clone())));
                let patch = change(after);
                patch.apply(&mut users);
                if file.append(&patch).await == Ok(false) {
                    assert_eq!(file.save(Some(users.clone().into())).await, Ok(true));
                    replaced += 1;
                }
                assert!(disk.read(FILE).expect("a file").len() <= 2 * first + 20);
            }
            assert_eq!(replaced, 4);
        });
    }

    #[test]
    fn a_torn_last_record_is_left_out_and_damage_before_it_is_noticed() {
        block_on_test(async {
            let (disk, file, mut users) = saved().await;
            let patches = [change(10), change(11)];
            for patch in &patches {
                assert_eq!(file.append(patch).await, Ok(true));
            }
            patches[0].apply(&mut users);
            let bytes = disk.read(FILE).expect("a file");
            let last = bytes.len() - record(&patches[1]).len();
            let read = |bytes: &[u8]| parse(bytes).map(|(users, end)| (users, end.is_some()));
            for at in 0..bytes.len() {
                let mut flipped = bytes.clone();
                flipped[at] ^= 1;
                let torn = (at >= last).then(|| (Some(users.clone()), false));
                assert_eq!(read(&flipped), torn, "byte {at}");
                if at > last {
                    assert_eq!(read(&bytes[..at]), torn, "{at} bytes");
                }
            }
        });
    }

    #[test]
    fn a_record_keeps_its_bytes() {
        let patch = Patch {
            after: 7,
            change: 8,
            by_name: [("u".to_owned(), None)].into(),
        };
        let golden = b"\x07\0\0\0\x20\x96\xa2\x80\xa9\x67\xf3\x85\0\x07\x08\x01\x01u\0";
        assert_eq!(record(&patch), golden);
    }
}

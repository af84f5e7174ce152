//! The file in which a server keeps the users, for a start at which no controller answers.
//!
//! ```text
//! USERS:  SHA-256 of the body, then the body: postcard of a versioned enum
//! ```

use ctrler_client::users::{MAX_BYTES, Users};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use tracing::warn;
use world::codec::{decode, encode};
use world::disk::Disk;

/// Name of the file, at the root of the data directory.
const FILE: &str = "USERS";

#[derive(Serialize, Deserialize)]
enum Body<T> {
    /// `None`: the server has not heard who the users are.
    V1(Option<T>),
}

pub(super) struct UsersFile {
    disk: Disk,
}

impl UsersFile {
    pub(super) fn new(disk: Disk) -> UsersFile {
        UsersFile { disk }
    }

    /// The users that were last saved.
    ///
    /// A directory gets this file before it gets a cluster. So one that has a cluster and no file
    /// is of a release without users.
    pub(super) async fn load(&self, has_cluster: bool) -> Result<Option<Users>, String> {
        let disk = self.disk.clone();
        let read = self.disk.job(move || disk.read(FILE, 2 * MAX_BYTES)).await;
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
        let parts = bytes.split_at_checked(SHA256_OUTPUT_LEN);
        let parts = parts.filter(|(sum, body)| digest(&SHA256, body).as_ref() == *sum);
        if let Some(Body::V1(users)) = parts.and_then(|(_, body)| decode(body)) {
            return Ok(users);
        }
        let path = self.disk.path(FILE);
        warn!(path = %path.display(), "damaged: keys are served once a controller has answered");
        Ok(None)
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
        self.disk.job(move || disk.write_atomic(FILE, &bytes)).await
    }
}

//! Reads and writes through the `kvctl` of the old release, and so through its Rust client.

use processes::bare;
use sim_tests::history::{Answer, Call};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

pub struct OldKvctl {
    pub program: PathBuf,
    /// They name the controllers and the credentials.
    pub variables: Vec<(&'static str, OsString)>,
    pub timeout: Duration,
}

impl OldKvctl {
    /// Runs one process for a get, a put or an append. Dropping the future kills it.
    pub async fn perform(&self, key: &[u8], call: &Call) -> crate::Result<Answer> {
        let args: [&[u8]; 3] = match call {
            Call::Put(value) => [b"put", key, value],
            Call::Append(value) => [b"append", key, value],
            _ => [b"get", key, b"--raw"],
        };
        let mut command = tokio::process::Command::from(bare(&self.program));
        command
            .envs(self.variables.iter().cloned())
            .env("KV_TIMEOUT", self.timeout.as_secs().to_string())
            .args(args.map(OsStr::from_bytes))
            .kill_on_drop(true);
        let said = command.output().await.map_err(|error| error.to_string())?;
        match (call, said.status.code()) {
            (Call::Put(_), Some(0)) => Ok(Answer::Written),
            (Call::Append(_), Some(0)) => {
                let length = String::from_utf8_lossy(&said.stdout).trim().parse();
                Ok(Answer::Length(length.map_err(|_| format!("{said:?}"))?))
            }
            (Call::Get, Some(0)) => Ok(Answer::Value(Some(said.stdout.into()))),
            (Call::Get, Some(1)) => Ok(Answer::Value(None)),
            _ => Err(String::from_utf8_lossy(&said.stderr).into_owned()),
        }
    }
}

//! Redis's `notify-keyspace-events`, the one setting that the shards keep.

use super::BackupError;
use super::groups::Groups;
use kv_client::feed::{Call, Errand, Setting, Told};
use kv_client::{Client, ReadError};
use kv_redis::channels::Classes;
use world::net::Hello;

/// Sends a call to the first `shards`, and returns the newest setting among their answers.
async fn ask(groups: &Groups<'_>, call: Call, shards: u32) -> Result<Setting, BackupError> {
    let builder = Client::builder(groups.ctrlers.seeds()).hello(Hello::operator);
    let client = builder.timeout(groups.deadline).build();
    let client = client.map_err(|error| BackupError::Refused(error.to_string()))?;
    let told = client.errand(Errand::new(call, 0..shards)).await;
    let told = told.map_err(|error| match error {
        ReadError::Invalid(reason) => BackupError::Refused(reason),
        error => BackupError::Unavailable(error.to_string()),
    })?;
    let settings = told.into_iter().filter_map(|told| match told {
        Told::Setting(setting) => Some(setting),
        _ => None,
    });
    Ok(settings.max().unwrap_or_default())
}

/// Its letters, as `CONFIG GET` shows them.
pub(super) async fn read(groups: &Groups<'_>) -> Result<String, BackupError> {
    Ok(ask(groups, Call::Setting, 1).await?.classes.to_string())
}

/// Sets it, unless the backup has none.
pub(super) async fn restore(groups: &Groups<'_>, letters: &str) -> Result<(), BackupError> {
    if letters.is_empty() {
        return Ok(());
    }
    let unknown = || BackupError::Refused(format!("unknown keyspace notifications: {letters:?}"));
    let classes = Classes::parse(letters.as_bytes()).ok_or_else(unknown)?;
    let stamp = ask(groups, Call::Setting, groups.shards)
        .await?
        .stamp
        .saturating_add(1);
    ask(groups, Call::Set(Setting { stamp, classes }), groups.shards)
        .await
        .map(drop)
}

//! Single commands of the clients beside the teams.

use super::line::Line;
use super::scene::{Scene, User};
use crate::history::End;
use crate::sim::RedisPort;
use kv_redis::Reply;
use std::time::Duration;
use tokio::time::sleep;

impl Scene {
    /// Sends an admin's command to any server. It is in no history.
    pub(super) async fn ask(&self, database: u8, words: &[impl AsRef<str>]) -> Result<Reply, End> {
        match Line::open(
            self,
            RedisPort::Proxy,
            User::Admin,
            database,
            self.any_server(),
        )
        .await
        {
            Some(mut line) => line.ask(self, words).await,
            None => {
                sleep(Duration::from_millis(50)).await;
                Err(End::Refused)
            }
        }
    }
}

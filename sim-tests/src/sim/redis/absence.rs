//! A client that watches an absent key, and sets and deletes it itself.

use super::{RedisClient, command};
use kv_redis::Reply;

impl RedisClient {
    /// Does so on one connection, with a key that nobody else uses.
    ///
    /// # Panics
    /// When its transaction is carried out although the key was set after the WATCH.
    pub async fn come_and_go(&mut self, key: &[u8]) {
        let Some(mut connection) = self.take(key).await else {
            return;
        };
        let commands = [
            command(&[b"WATCH", key]),
            command(&[b"SET", key, b"brief"]),
            command(&[b"DEL", key]),
            command(&[b"MULTI"]),
            command(&[b"EXEC"]),
        ];
        let answers = connection.exchange(&commands, self.deadline).await;
        assert!(
            answers[1] != Ok(Reply::ok()) || !matches!(answers[4], Ok(Reply::Array(_))),
            "I8: a transaction commits although its watched key was set: {answers:?}"
        );
        self.give_back(key, connection, &answers);
    }
}

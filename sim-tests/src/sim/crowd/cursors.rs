//! Reads the rows of an aggregation through a cursor, each part on any server (I62).

use super::chance::pick;
use super::line::Line;
use super::scene::{Scene, User};
use super::words::{strings, words};
use crate::sim::RedisPort;
use crate::sim::conditions::{was_calm, was_touched};
use crate::sim::trace::now_us;
use bytes::Bytes;
use kv_redis::Reply;

/// A cursor over the sorted keys of the documents that have a positive number in the field `n`.
pub(super) struct Cursor<'a> {
    index: &'a str,
    /// `None` before the first read, and 0 after the last.
    id: Option<i64>,
    begun: u64,
    /// Whether a read has been told that the cursor is not found.
    was_lost: bool,
    /// The keys that it has returned.
    pub(super) keys: Vec<Bytes>,
}

impl Cursor<'_> {
    pub(super) fn new(index: &str) -> Cursor<'_> {
        Cursor {
            index,
            id: None,
            begun: now_us(),
            was_lost: false,
            keys: Vec::new(),
        }
    }

    /// Reads some keys, and returns whether there are more. `None`: a fault has ended the cursor.
    pub(super) async fn read(&mut self, scene: &Scene) -> Option<bool> {
        let (index, count) = (self.index, pick(&[1, 2]));
        let command = match self.id {
            None => format!(
                "FT.AGGREGATE {index} @n>0 DIALECT 2 LOAD 1 @__key SORTBY 1 @__key MAX 99 \
                 WITHCURSOR COUNT 1"
            ),
            Some(id) => format!("FT.CURSOR READ {index} {id} COUNT {count}"),
        };
        let server = scene.any_server();
        let mut line = Line::open(scene, RedisPort::Proxy, User::Admin, 0, server).await?;
        match line.ask(scene, &words(&command)).await.ok()? {
            Reply::Array(ref reply) if let [rows, Reply::Integer(id)] = &reply[..] => {
                let values = strings(rows).into_iter().filter(|text| *text != "__key");
                self.keys.extend(values.cloned());
                self.id = Some(*id);
                Some(*id != 0)
            }
            Reply::Error(text)
                if text.starts_with("Cursor not found")
                    && (!was_calm(self.begun, now_us())
                        || was_touched(line.machine, self.begun)) =>
            {
                world::mark!("campaign: a fault ends a cursor");
                // A program may try again, and must not miss rows then.
                (!std::mem::replace(&mut self.was_lost, true)).then_some(true)
            }
            other => panic!("I62: {command} was answered {other:?}"),
        }
    }
}

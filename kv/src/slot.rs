//! Which shard a key belongs to, at the path that release df87bec had for [`kv_client::slot`].

pub use kv_client::slot::{SLOTS, crc16, hashed, shard, slot, slots};

//! `scan` and `count`: the keys that begin with a prefix. Memory holds one page of them.

use super::args::{Count, Scan};
use super::data::{bytes, put_bytes, shown_bytes};
use super::{Failure, Io};
use bytes::Bytes;
use kv_client::Client;
use serde_json::{Map, Value};

pub(super) async fn scan(client: &Client, args: &Scan, io: &mut Io<'_>) -> Result<(), Failure> {
    let mut left = args.limit.unwrap_or(u64::MAX);
    let mut keys = client.keys(bytes(&args.prefix));
    while left > 0
        && let Some(mut page) = keys.next().await?
    {
        page.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        left -= page.len() as u64;
        // In one piece: standard output writes each line at once.
        let text: String = page.iter().map(|key| line(key, args.json)).collect();
        io.out.write_all(text.as_bytes())?;
        io.out.flush()?;
    }
    Ok(())
}

fn line(key: &Bytes, json: bool) -> String {
    if json {
        let mut object = Map::new();
        put_bytes(&mut object, "key", key);
        return format!("{}\n", Value::Object(object));
    }
    format!("{}\n", shown_bytes(key))
}

pub(super) async fn count(client: &Client, args: &Count, io: &mut Io<'_>) -> Result<(), Failure> {
    let mut count = 0;
    let mut keys = client.keys(bytes(&args.prefix));
    while let Some(page) = keys.next().await? {
        count += page.len() as u64;
    }
    if args.json.json {
        let mut object = Map::new();
        put_bytes(&mut object, "prefix", bytes(&args.prefix));
        object.insert("keys".into(), count.into());
        io.json(&Value::Object(object))?;
    } else {
        writeln!(io.out, "{count}")?;
        io.out.flush()?;
    }
    Ok(())
}

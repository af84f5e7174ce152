//! What a cluster has besides keys: libraries of functions, and indexes.

use super::{Text, command, payload};
use crate::data::put_bytes;
use bytes::{Bytes, BytesMut};
use kv_client::{Client, ReadError};
use kv_redis::collection::Content;
use kv_redis::{database, dump};
use serde_json::{Map, Value};

/// The sources of the libraries.
pub(super) async fn libraries(client: &Client) -> Result<Vec<Bytes>, ReadError> {
    let fields = fields(client, database::LIBRARIES[1]).await?.into_iter();
    let sources = fields.filter(|(name, _)| kv_script::stored::is_library(name));
    Ok(sources.map(|(_, source)| source).collect())
}

/// The names of the indexes.
pub(super) async fn indexes(client: &Client) -> Result<Vec<Bytes>, ReadError> {
    let fields = fields(client, database::INDEXES).await?;
    Ok(fields.into_iter().map(|(name, _)| name).collect())
}

/// The fields of a hash in the hidden database.
async fn fields(client: &Client, name: &'static str) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
    let key = database::key(database::CODE, &name.into());
    let found = payload(client, &key).await?;
    match found.map(|found| dump::read_collection(&found, usize::MAX)) {
        None => Ok(Vec::new()),
        Some(Ok(Content::Hash(fields))) => Ok(fields),
        Some(_) => Err(ReadError::Invalid(format!(
            "the cluster's {name} cannot be read"
        ))),
    }
}

/// A library as an entry of a file.
pub(super) fn line(source: Bytes, format: Text) -> Bytes {
    match format {
        Text::Jsonl => {
            let mut fields = Map::new();
            put_bytes(&mut fields, "library", &source);
            format!("{}\n", Value::Object(fields)).into()
        }
        Text::Resp => {
            let (mut out, name) = (BytesMut::new(), ["FUNCTION", "LOAD", "REPLACE"]);
            command(
                name.map(Bytes::from).into_iter().chain([source]).collect(),
                &mut out,
            );
            out.freeze()
        }
    }
}

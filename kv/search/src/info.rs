//! Builds the reply to `FT.INFO` from a definition and the status that the groups have reported.
//! Client libraries rebuild their schemas from this reply, and some read it by position, so the
//! order of its items matters.

use crate::definition::{Definition, FLAGS, Field, Type};
use crate::document::print;
use crate::messages::Status;
use crate::reply::{map, word};
use crate::vector::Metric;
use bytes::Bytes;
use kv_redis::{Kind, Protocol, Reply};

fn fraction(number: f64) -> Reply {
    Reply::Double(print(number))
}

fn list(items: &[Bytes]) -> Reply {
    Reply::Array(items.iter().cloned().map(Reply::Bulk).collect())
}

impl Definition {
    /// Returns the reply to `FT.INFO` for the index with this definition and `name`.
    pub fn info(&self, name: &Bytes, status: &Status, protocol: Protocol) -> Reply {
        let count = |count: u64| Reply::Integer(count as i64);
        let kind = if self.kind == Kind::Json {
            "JSON"
        } else {
            "HASH"
        };
        let definition = [
            ("key_type", word(kind)),
            ("prefixes", list(&self.prefixes)),
            ("default_score", fraction(self.score)),
        ];
        let fields = self.fields.iter().map(|field| field.info(protocol));
        let last = status.last_failure.clone().filter(|_| status.failures > 0);
        let (key, why) = last.unwrap_or(("N/A".into(), "N/A".into()));
        let errors = [
            ("indexing failures", count(status.failures)),
            ("last indexing error", Reply::bulk(why)),
            ("last indexing error key", Reply::Bulk(key)),
        ];
        let pairs = [
            ("index_name", Reply::Bulk(name.clone())),
            ("index_options", list(&[])),
            ("index_definition", map(definition)),
            ("attributes", Reply::Array(fields.collect())),
            ("num_docs", count(status.documents)),
            ("max_doc_id", count(status.documents)),
            ("num_records", count(status.postings)),
            (
                "total_index_memory_sz_mb",
                fraction(status.bytes as f64 / 1_048_576.0),
            ),
            ("hash_indexing_failures", count(status.failures)),
            ("indexing", count((!status.is_complete()).into())),
            ("percent_indexed", fraction(status.backfill_fraction())),
            ("Index Errors", map(errors)),
        ];
        let stopwords = self
            .stopwords
            .iter()
            .map(|words| ("stopwords_list", list(words)));
        map(pairs.into_iter().chain(stopwords))
    }
}

impl Field {
    /// Describes the field for the list `attributes`.
    fn info(&self, protocol: Protocol) -> Reply {
        let mut properties = vec![
            ("identifier", Reply::Bulk(self.path.clone())),
            ("attribute", Reply::Bulk(self.name.clone())),
            ("type", word(self.field_type.name())),
        ];
        match &self.field_type {
            Type::Numeric | Type::Geo => {}
            Type::Text(weight) => properties.push(("WEIGHT", fraction(*weight))),
            Type::Tag(byte) => properties.push(("SEPARATOR", Reply::bulk(byte.as_slice()))),
            Type::Vector(space) => {
                let metric = match space.metric {
                    Metric::Cosine => "COSINE",
                    Metric::L2 => "L2",
                    Metric::Ip => "IP",
                };
                properties.extend([
                    ("algorithm", word(space.graph.map_or("FLAT", |_| "HNSW"))),
                    ("data_type", word(space.element.name())),
                    ("dim", Reply::count(space.dimensions)),
                    ("distance_metric", word(metric)),
                ]);
                let graph = space.graph.into_iter().flatten().map(Reply::count);
                properties.extend(["M", "ef_construction"].into_iter().zip(graph));
            }
        }
        let flags = FLAGS.iter().filter(|(flag, _)| self.has(*flag));
        let flags = flags.map(|(_, name)| word(name));
        // RESP3 has the flags in an array of their own. RESP2 appends them to the flat list of
        // pairs.
        if protocol == Protocol::V3 {
            return map(properties
                .into_iter()
                .chain([("flags", Reply::Array(flags.collect()))]));
        }
        let pairs = properties
            .into_iter()
            .flat_map(|(name, value)| [word(name), value]);
        Reply::Array(pairs.chain(flags).collect())
    }
}

//! The loads of the benchmark, as a table. [`super::template`] explains how commands are written.

use world::rng::Rng;

/// What the clients of one row do.
pub struct Load {
    pub name: &'static str,
    pub connections: usize,
    /// The operations in a pipeline.
    pub depth: usize,
    pub data: Data,
    /// The commands of one operation.
    pub commands: &'static str,
    /// The command with which each of [`SUBSCRIBERS`] further connections subscribes.
    pub subscription: Option<&'static str>,
}

/// The data of a load. A system holds no other data while the load runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Data {
    /// The bound of `#` and `^`.
    pub keys: u64,
    /// The bound of `?`.
    pub values: u64,
    /// The operations that make the data. Each is repeated until its `^` has had every value.
    pub fill: &'static [&'static str],
}

/// The number of subscribers of a load that has any.
pub const SUBSCRIBERS: usize = 8;

const fn load(
    name: &'static str,
    connections: usize,
    depth: usize,
    data: Data,
    commands: &'static str,
) -> Load {
    Load {
        name,
        connections,
        depth,
        data,
        commands,
        subscription: None,
    }
}

pub const fn keys(keys: u64) -> Data {
    Data {
        keys,
        values: keys,
        fill: &[],
    }
}

impl Data {
    pub const fn values(self, values: u64) -> Data {
        Data { values, ..self }
    }

    const fn fill(self, fill: &'static [&'static str]) -> Data {
        Data { fill, ..self }
    }
}

const STRINGS: Data = keys(10_000).fill(&["SET cached:^ VALUE"]);
const LARGE_STRINGS: Data = keys(500).fill(&["SET page:^ LARGE"]);
const PROFILES: Data = keys(5_000)
    .fill(&["HSET profile:^ a VALUE b VALUE c VALUE d VALUE e VALUE f VALUE g VALUE h VALUE"]);
const LARGE_HASH: Data = keys(100_000).fill(&["HSET owners [1000 item:^ ada ]"]);
const SETS: Data = keys(100)
    .values(1_000_000)
    .fill(&["SADD friends:^ [100 user:? ]"]);
const SCORES: Data = keys(100_000).fill(&["ZADD scores [1000 ? player:^ ]"]);
const LISTS: Data = keys(4).fill(&["RPUSH timeline:^ [5000 message:? ]"]);
const STREAM: Data = keys(5_000).fill(&["XADD history 1^-0 event VALUE"]);
/// The places are spread over a degree of longitude and of latitude.
const PLACES: Data = keys(20_000)
    .values(1_000_000)
    .fill(&["GEOADD shops [1000 13.? 52.? shop:^ ]"]);
const FUNCTION: Data = keys(100_000).fill(&["FUNCTION LOAD REPLACE LIBRARY"]);
const DOCUMENTS: Data = keys(5_000).fill(&["JSON.SET order:^ $ DOCUMENT"]);
/// Ten hashes have each tag, on average.
const BOOKS: Data = keys(5_000).values(500).fill(&[
    "FT.CREATE books PREFIX 1 book: SCHEMA shelf TAG year NUMERIC",
    "HSET book:^ shelf s? year 1?",
]);

/// A load that only reads leaves its data to the next, if that needs the same. The search is last,
/// because servers maintain an index for a minute after it is dropped.
#[rustfmt::skip]
pub static LOADS: &[Load] = &[
    load("SET, one client", 1, 1, keys(100_000), "SET session:# VALUE"),
    load("SET", 64, 1, keys(100_000), "SET session:# VALUE"),
    load("SET, pipelined", 64, 16, keys(100_000), "SET session:# VALUE"),
    load("MSET of 10", 64, 1, keys(100_000), "MSET [10 setting:? VALUE ]"),
    load("GET, one client", 1, 1, STRINGS, "GET cached:#"),
    load("GET", 64, 1, STRINGS, "GET cached:#"),
    load("GET, pipelined", 64, 16, STRINGS, "GET cached:#"),
    load("MGET of 10", 64, 1, STRINGS, "MGET [10 cached:? ]"),
    load("GET and SET", 64, 4, STRINGS, "GET cached:# ; SET cached:? VALUE"),
    load("GET of 16 KiB", 64, 1, LARGE_STRINGS, "GET page:#"),
    load("BITCOUNT of 16 KiB", 64, 1, LARGE_STRINGS, "BITCOUNT page:#"),
    load("SET of 16 KiB", 64, 1, LARGE_STRINGS, "SET page:# LARGE"),
    load("SET EX", 64, 1, keys(100_000), "SET token:# VALUE EX 600"),
    load("INCR and EXPIRE", 64, 1, keys(10_000), "INCR visits:# ; EXPIRE visits:# 600"),
    load("SETBIT, large bitmaps", 64, 1, keys(8).values(1_000_000), "SETBIT seen:# 1? 1"),
    load("PFADD", 64, 1, keys(8).values(30_000), "PFADD visitors:# address:?"),

    load("HSET, small hashes", 64, 1, keys(10_000), "HSET account:# name VALUE"),
    load("HGETALL of 8", 64, 1, PROFILES, "HGETALL profile:#"),
    load("HGET, large hash", 64, 16, LARGE_HASH, "HGET owners item:#"),
    load("HSET, large hash", 64, 16, LARGE_HASH, "HSET owners item:# bob"),
    load("SADD", 64, 16, keys(10_000), "SADD likes:# user:?"),
    load("SMEMBERS of 100", 64, 1, SETS, "SMEMBERS friends:#"),
    load("ZRANGE of 10", 64, 1, SCORES, "ZRANGE scores ? +inf BYSCORE LIMIT 0 10"),
    load("ZRANK", 64, 1, SCORES, "ZRANK scores player:#"),
    load("ZADD", 64, 16, SCORES, "ZADD scores ? player:#"),
    load("GEOSEARCH of 10", 64, 1, PLACES, "GEOSEARCH shops FROMLONLAT 13.? 52.? BYRADIUS 1100 m"),
    load("GEOADD", 64, 1, PLACES, "GEOADD shops 13.? 52.? shop:#"),
    load("LPUSH and RPOP", 64, 1, keys(8), "LPUSH mails:# VALUE ; RPOP mails:#"),
    load("LRANGE of 100", 64, 1, LISTS, "LRANGE timeline:# 0 99"),
    load("BLPOP and RPUSH", 64, 1, keys(8), "BLPOP tasks:# 5 & RPUSH tasks:# VALUE"),
    load("XADD, capped", 64, 1, keys(8), "XADD events:# MAXLEN ~ 10000 * event VALUE"),
    load("XRANGE of 10", 64, 1, STREAM, "XRANGE history 1# + COUNT 10"),

    load("PUBLISH", 64, 1, keys(8), "PUBLISH room:# VALUE"),
    Load {
        subscription: Some("SUBSCRIBE news"),
        ..load("PUBLISH to 8 subscribers", 64, 1, keys(1), "PUBLISH news VALUE")
    },
    load("MULTI, one tag", 64, 1, keys(100_000), "MULTI ; INCR {#}edits ; SET {#}editor ada ; EXEC"),
    load("MULTI, any keys", 64, 1, keys(100_000), "MULTI ; INCR edits:? ; SET editor:? ada ; EXEC"),
    load("script, limiter", 64, 1, keys(100_000), "EVAL LIMITER 1 calls:#"),
    load("script, one key", 64, 1, keys(1), "EVAL LIMITER 1 calls"),
    load("script, queue", 64, 1, keys(8), "LPUSH {#}waiting ? ; EVAL WORKER 2 {#}waiting {#}taken"),
    load("function, limiter", 64, 1, FUNCTION, "FCALL limit 1 requests:#"),

    load("JSON.GET of 1 KiB", 64, 1, DOCUMENTS, "JSON.GET order:#"),
    load("JSON.GET of a member", 64, 1, DOCUMENTS, "JSON.GET order:# $.items[3].name"),
    load("JSON.NUMINCRBY", 64, 1, DOCUMENTS, "JSON.NUMINCRBY order:# $.count 1"),
    load("JSON.SET of 1 KiB", 64, 1, keys(5_000), "JSON.SET draft:# $ DOCUMENT"),
    load("FT.SEARCH for a tag", 64, 1, BOOKS, "FT.SEARCH books @shelf:{s?}"),
];

const LIMITER: &str = "local n = redis.call('incr', KEYS[1]) \
    if n == 1 then redis.call('expire', KEYS[1], 600) end return n";
const WORKER: &str = "local id = redis.call('rpop', KEYS[1]) \
    if not id then return nil end redis.call('hset', KEYS[2], id, 1) return id";

/// The text for which a word of a command stands, if it is the name of one.
pub fn constant(word: &str) -> Option<String> {
    Some(match word {
        "VALUE" => letters(256),
        "LARGE" => letters(16 << 10),
        "DOCUMENT" => document(),
        "LIMITER" => LIMITER.to_owned(),
        "WORKER" => WORKER.to_owned(),
        "LIBRARY" => format!(
            "#!lua name=versus\nredis.register_function('limit', function(KEYS) {LIMITER} end)"
        ),
        _ => return None,
    })
}

fn letters(count: usize) -> String {
    let mut rng = Rng::new(0);
    let letter = |_| char::from(b'a' + rng.below(26) as u8);
    (0..count).map(letter).collect()
}

/// A JSON document of 1 KiB, with 14 small objects.
fn document() -> String {
    let item = |n| format!(r#"{{"id":{n},"name":"article-{n:08}","price":{n}.25,"sold":true}}"#);
    let items = Vec::from_iter((1..=14).map(item)).join(",");
    let head = format!(r#"{{"count":0,"items":[{items}],"note":""#);
    format!("{head}{}\"}}", letters(1022 - head.len()))
}

/// The loads that `names` choose, or all without a name. A name chooses the load that has it, or
/// else all loads whose names contain it, in any case.
pub fn chosen(names: &[String]) -> Result<Vec<&'static Load>, String> {
    let chooses = |name: &str, load: &Load| {
        let is_whole = |load: &Load| load.name.eq_ignore_ascii_case(name);
        match LOADS.iter().any(is_whole) {
            true => is_whole(load),
            false => load.name.to_lowercase().contains(&name.to_lowercase()),
        }
    };
    let is_unknown = |name: &&String| !LOADS.iter().any(|load| chooses(name, load));
    if let Some(name) = names.iter().find(is_unknown) {
        let all = Vec::from_iter(LOADS.iter().map(|load| load.name));
        return Err(format!(
            "--only {name:?}: expected a part of one of {all:?}"
        ));
    }
    let is_chosen = |load: &&Load| names.is_empty() || names.iter().any(|name| chooses(name, load));
    Ok(LOADS.iter().filter(is_chosen).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::versus::template::Template;
    use bytes::Bytes;

    fn names(wanted: &[&str]) -> Result<Vec<&'static str>, String> {
        let wanted = Vec::from_iter(wanted.iter().map(|name| (*name).to_owned()));
        Ok(chosen(&wanted)?.iter().map(|load| load.name).collect())
    }

    #[test]
    fn a_name_chooses_its_load_or_else_those_that_contain_it() {
        assert_eq!(names(&[]).unwrap().len(), LOADS.len());
        for load in LOADS {
            assert_eq!(names(&[load.name]).unwrap(), [load.name]);
        }
        let found = names(&["multi", "set"]).unwrap();
        assert_eq!(found, ["SET", "MULTI, one tag", "MULTI, any keys"]);
        assert!(names(&["SET", "nothing"]).unwrap_err().contains("nothing"));
    }

    #[test]
    fn every_command_exists_and_has_the_right_number_of_arguments() {
        for load in LOADS {
            let others = load.data.fill.iter().copied().chain(load.subscription);
            for text in others.chain([load.commands]) {
                for words in Template::new(text, load.data).commands() {
                    let request = Vec::from_iter(words.into_iter().map(Bytes::copy_from_slice));
                    assert!(kv_redis::table::resolve(&request).is_ok(), "{text}");
                }
            }
        }
    }

    #[test]
    fn a_load_that_reads_has_all_its_keys_filled() {
        let reads = |load: &&Load| !Template::new(load.commands, load.data).writes;
        assert!(LOADS.iter().filter(reads).count() > 10);
        for load in LOADS.iter().filter(reads) {
            let is_whole = |text: &&str| text.contains('^');
            assert!(load.data.fill.iter().any(is_whole), "{}", load.name);
        }
    }

    #[test]
    fn constants_have_the_sizes_that_the_names_of_the_loads_say() {
        let sizes = ["VALUE", "DOCUMENT", "LARGE"].map(|word| constant(word).unwrap().len());
        assert_eq!(sizes, [256, 1 << 10, 16 << 10]);
    }
}

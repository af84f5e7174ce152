//! A path of JSON, and a document in which all commands follow it.
#![no_main]

use bytes::Bytes;
use fuzz::{Keys, SEPARATOR, pieces, request};
use kv_redis::Reply;
use kv_thresholds::Threshold;

fuzz::target!(seeds, read);

/// Each with the words behind its path.
const COMMANDS: [(&str, &str); 10] = [
    ("GET", ""),
    ("RESP", ""),
    ("ARRINDEX", "1 -2 9"),
    ("NUMINCRBY", "1.5"),
    ("ARRINSERT", "-1 [1]"),
    ("ARRPOP", "0"),
    ("MERGE", "null"),
    ("SET", "[[]]"),
    ("CLEAR", ""),
    ("DEL", ""),
];

fn read(input: &[u8]) -> bool {
    let [path, document] = pieces(input)[..] else {
        return false;
    };
    let [path, document] = [path, document].map(|piece| vec![Bytes::copy_from_slice(piece)]);
    let mut keys = Keys::new(Threshold::LightWork.get() as u64);
    let mut is_accepted = false;
    for (name, rest) in COMMANDS {
        keys.run(&[request("JSON.SET k $"), document.clone()].concat());
        let words = [
            request(&format!("JSON.{name} k")),
            path.clone(),
            request(rest),
        ];
        is_accepted |= matches!(keys.run(&words.concat()), Some(Reply::Bulk(_)));
        // Whatever is stored can be parsed, and is printed as it was.
        let stored = keys.run(&request("JSON.GET k"));
        if let Some(Reply::Bulk(text)) = &stored {
            let again = keys.run(&[request("JSON.SET k $"), vec![text.clone()]].concat());
            assert!(again.is_none_or(|reply| reply == Reply::ok()));
            assert_eq!(keys.run(&request("JSON.GET k")), stored);
        }
    }
    is_accepted
}

fn seeds() -> Vec<Vec<u8>> {
    let document = br#"{"a":[1,2.5e3,{"n":"\u00eb"}],"b":{"a":null,"t":true}}"#;
    let paths = [
        "b.t",
        "$..a[0,-1]",
        "$.a[1:9:2].*",
        "$['a',\"b\"]..*",
        "$..[?(@.n=~'^\\w+' || @>=1 && $.b.t==true)]",
    ];
    paths
        .map(|path| [path.as_bytes(), SEPARATOR, document].concat())
        .into()
}

//! Redis requests in the notation that `redis.txt` explains.

use bytes::Bytes;
use kv_redis::parse::Clock;
use kv_redis::table::{self, Action};
use kv_wire::api::Op;

/// The wall-clock time at which the log begins.
pub const NOON: u64 = 1_800_000_000_000;

/// All requests that a pattern stands for.
pub fn choices(pattern: &str) -> Vec<String> {
    let mut all = vec![String::new()];
    for part in pattern.split(' ') {
        let nothing = part.ends_with('?').then_some("");
        let each = nothing
            .into_iter()
            .chain(part.trim_end_matches('?').split('|'));
        let each = each.map(|choice| match choice.contains('@') {
            true => choice.to_owned(),
            false => choice.replace(',', " "),
        });
        let longer = all
            .iter()
            .flat_map(|front| each.clone().map(move |choice| format!("{front} {choice}")));
        all = longer.map(|request| request.trim().to_owned()).collect();
    }
    all
}

/// The words of a request.
pub fn words(request: &str) -> Vec<Bytes> {
    let number = |text: &str| text.parse::<usize>().expect("a number");
    let mut all = Vec::new();
    for word in request.split(' ') {
        if let Some((times, part)) = word.split_once('@')
            && let Ok(times) = times.parse::<usize>()
        {
            let part = part.replace(',', " ");
            all.extend((1..=times).flat_map(|n| words(&part.replace('#', &n.to_string()))));
        } else {
            let (text, times) = word.split_once('^').unwrap_or((word, "1"));
            all.push(text.replace('%', ",").repeat(number(times)).into());
        }
    }
    all
}

/// `None`: a port refuses the request, so it reaches no log.
pub fn parse(words: &[Bytes], unix_ms: u64) -> Option<kv_redis::Op> {
    let unix_ms = unix_ms as i64;
    match table::resolve(words).ok()?.action {
        Action::Parse(parser) => parser.parse(words, Clock { unix_ms }).ok(),
        _ => None,
    }
}

/// The operations of valid requests, which `; ` separates.
pub fn ops(requests: &str) -> Vec<Op> {
    let op = |request| Op::Redis(parse(&words(request), NOON).expect(request));
    requests.split("; ").map(op).collect()
}

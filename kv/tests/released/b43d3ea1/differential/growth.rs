//! Keys as applications have them: each lives long and grows in small steps, across every change of
//! its encoding. Random commands on young keys never get there: a HyperLogLog needs hundreds of
//! elements before two of its runs join.

use bytes::Bytes;
use world::rng::Rng;

/// Steps after which the sparse HyperLogLogs are dense, and the strings have several pieces.
pub const LIFE: usize = 6000;

/// The next commands on a few keys: one that makes a key grow, and one that looks at it. None
/// fails.
pub fn step(rng: &mut Rng, age: usize) -> Vec<Vec<Bytes>> {
    let (drawn, near) = (rng.next_u64(), age * 8 + rng.below(40) as usize);
    let text = "x".repeat(1 + rng.below(if age < 300 { 3 } else { 120 }) as usize);
    let (log, ms) = ("log", 4_102_444_800_000 + rng.below(3000));
    let lines = match rng.below(20) {
        0..=7 => format!("pfadd today {drawn}; pfcount today"),
        8 => format!("pfadd hour {drawn} {age} {near}; pfcount hour today"),
        9 => "pfmerge week today hour; pfcount week".to_owned(),
        10 | 11 => format!("append {log} {text}; getrange {log} -200 -1"),
        12 => format!(
            "setrange table {near} {text}; getrange table {} {near}",
            near / 2
        ),
        13 => format!("setbit seen {} 1; bitcount seen", near * 8),
        14 => format!("bitfield hits incrby u13 #{} 77; strlen hits", near / 2),
        // Numbers gain and lose digits.
        15 => format!(
            "incrby stock {}; get stock",
            drawn as i64 >> (14 + rng.below(50))
        ),
        16 => format!(
            "incrbyfloat price {}; get price",
            rng.pick(&["0.25", "-0.75", "99.5"])
        ),
        17 => {
            let key = rng.pick(&["today", "week", log, "stock"]);
            let condition = rng.pick(&["nx", "xx", "gt", "lt"]);
            format!("pexpireat {key} {ms} {condition}; pexpiretime {key}")
        }
        18 => format!("copy {log} archive replace; expiretime archive"),
        _ => format!("set token {text} pxat {ms}; pexpiretime token"),
    };
    let words = |line: &str| line.split(' ').map(|word| word.to_owned().into()).collect();
    lines.split("; ").map(words).collect()
}

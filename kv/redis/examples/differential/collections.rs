//! Random commands on collections, from patterns. The keys live long, and now and then get or lose
//! hundreds of elements, so they cross every size at which either server changes its form.

use bytes::Bytes;
use world::rng::Rng;

/// `H L S Z N X G`: a hash, list, set, sorted set, one with equal scores, stream, set of places;
/// `K`: any of the first. `m`: a member; `i`: an integer; `f`: a score; `r`, `n`: an end of a range
/// of scores, of names; `d`: an id; `p`: a place. `a|b`: either; `a,b`: both; `?`: perhaps; `+`:
/// once or more; `~`: an option that is given up to twice, in any order with its like.
const PATTERNS: &str = "\
    hset H m,m+;hset H m,i+;hmset H m,m+;hsetnx H m m;hget H m;hmget H m+;hdel H m+;hlen H;\
    hexists H m;hstrlen H m;hincrby H m i;hincrbyfloat H m f;hgetall|hkeys|hvals H;\
    lpush|rpush L m+;lpush|rpush L m+;lpushx|rpushx L m+;lpop|rpop L i?;llen L;lindex L i;\
    lset L i m;lrange L i i;lrange L 0 -1;ltrim L 0|1|2|i -1|-2|-3|i;lrem L i m;\
    linsert L before|after m m;lpos L m rank,i~ count,i~ maxlen,i~;rpoplpush L L;\
    lmove L L left|right left|right|up;lmpop 2 L L left|right count,i?;\
    sadd S m+;sadd S i+;srem S m+;scard S;sismember S m;smismember S m+;smembers S;smove S S m;\
    sinter|sunion|sdiff S S?;sinterstore|sunionstore|sdiffstore S S S?;sintercard 2 S S limit,i?;\
    zadd Z f,m+;zadd Z f,m+;zadd Z nx|xx~ gt|lt~ ch~ incr~ f m;zincrby Z f m;zrem Z m+;zcard Z;\
    zscore Z m;zmscore Z m+;zrank|zrevrank Z m;zcount Z r r;zrange|zrevrange Z i i withscores?;\
    zrange Z r r byscore rev? limit,i,i? withscores?;zrange Z 0 -1 withscores;\
    zrangebyscore|zrevrangebyscore Z r r withscores~ limit,i,i~;zrangestore Z Z 0|1|i -1|i rev?;\
    zremrangebyrank Z i i;zremrangebyscore Z r r;zpopmin|zpopmax Z i?;zmpop 2 Z Z min|max count,i?;\
    zunion|zinter 2 Z Z|S weights,2,0.5|weights,1,x~ aggregate,min|aggregate,max~ withscores~;\
    zdiff 2 Z Z|S withscores?;zunionstore|zinterstore|zdiffstore Z 2 Z Z|S;zintercard 2 Z Z;\
    zadd N 0,m+;zlexcount N n n;zrangebylex|zrevrangebylex N n n limit,i,i?;zremrangebylex N n n;\
    sort L|S|Z alpha desc~ limit,i,i~ get,#~ store,L?;sort_ro O|N by nosort desc? limit,i,i?;\
    lpush O m;\
    xadd X nomkstream? maxlen,300|minid,d? 5-*|d m,m;xadd X 5-* m,m+;xadd X 5-* m,m;xlen X;\
    xadd X 5-* m,m;xdel X d;xrange X -|d +|d count,i?;xrevrange X +|d -|d count,i?;\
    xtrim X maxlen,i|minid,d;xread count,i? streams X X d|$ d;xgroup create X g|h d|$ mkstream?;\
    xgroup setid X g|h d|$;xgroup delconsumer X g|h u|v;xgroup destroy X h;\
    xreadgroup group g|h u|v count,i~ noack~ streams X >|>|d;xack X g|h d+;xpending X g|h;\
    xclaim X g|h u|v 0 d force~ justid~;xautoclaim X g|h u|v 0 -|d count,i~ justid~;\
    geoadd G nx|xx|ch~ p,m+;geopos|geohash G m m;geodist G m m km|mi?;\
    geosearch G fromlonlat,p byradius,900,km|bybox,3000,700,mi asc|desc withdist~ withcoord~;\
    georadius G p 50|5000 km count 3 withhash?;\
    type|exists|strlen|get|mget|persist K;del|exists|type K;rename|renamenx|copy L L;copy H H replace";

/// What Redis 8.8 has beyond those, with enough of them to fill its keys. `T`: a string; `t`: a
/// Unix time; `F`: `FIELDS` with some; `D`: `IDS` with some.
const NEWER: &str = "\
hset H m,m+;hset H m,i;hdel H m+;hgetall H;hlen H;hincrby H m i;hsetnx H m m;type|exists H;copy H H replace;\
hexpireat H t nx|xx|gt|lt~ F;hexpireat H t F nx|xx|gt|lt?;hpexpiretime|hexpiretime|hpersist|hgetdel H F;\
hgetex H exat,t|persist~ F;hsetex H fnx|fxx~ exat,t|keepttl~ fields 2 m m m m;\
set T m ifeq,m|ifne,m|ifdeq,0123456789abcdef|ifdne,0123456789abcdef? get?;set T m ifdeq 1;get|digest|expiretime T;\
delex T|H ifeq,m|ifne,m|ifdne,0123456789abcdef?;msetex 2 T m T m nx|xx~ exat,t|keepttl~;\
increx T byint,i? lbound,i~ ubound,i~ saturate? exat,t|persist? enx?;increx T byfloat 0.5|-2.25 lbound,i? ubound,i? saturate?;\
bitop diff|diff1|andor|one T T T? T?;\
zadd Z -7|0|2|2.5|40 m;sadd S m+;zrank|zrevrank Z m withscore;zunion|zinter 2 Z Z|S weights,2,3~ aggregate,count|aggregate,max~ withscores;\
xadd X 5-* m,m;xadd X 5-* m,m;xadd X keepref|delref|acked? maxlen,i|minid,d 5-* m,m;xlen X;xrange X - +;\
xtrim X maxlen,i|minid,d keepref|delref|acked~;xgroup create X g|h d|$ mkstream?;xack X g|h d+;xpending X g|h;\
xreadgroup group g|h u|v count,i~ noack~ streams X >;xread streams X +;\
xinfo groups X;xinfo groups X;xgroup createconsumer|delconsumer X g|h u|v;xgroup setid X g|h d|$;xdel X d;\
xclaim X g|h u|v 0 d force~ justid~;xautoclaim X g|h u|v 0 -|d count,i~ justid~;\
xdelex X keepref|delref|acked~ D;xackdel X g|h keepref|delref|acked~ D;del H|T|X";

/// A random command whose keys begin with `tag`. Most are valid. `is_new`: one of Redis 8.8.
pub fn command(rng: &mut Rng, tag: &str, is_new: bool) -> Vec<Bytes> {
    let pattern = any(rng, if is_new { NEWER } else { PATTERNS }, ';');
    let (mut parts, mut words) = (Vec::new(), Vec::new());
    // Where the options begin that may change places.
    let mut options = 0;
    for part in pattern.split(' ') {
        let Some(option) = part.strip_suffix('~') else {
            parts.push(part);
            options = parts.len();
            continue;
        };
        for _ in 0..rng.pick(&[0, 0, 1, 1, 2]) {
            parts.insert(
                options + rng.below((parts.len() - options + 1) as u64) as usize,
                option,
            );
        }
    }
    for part in parts {
        let (part, times) = match part.split_at(part.len() - 1) {
            ("", _) => (part, 1),
            (part, "?") => (part, rng.below(2)),
            (part, "+") if rng.one_in(6) => (part, 1 + rng.below(400)),
            (part, "+") => (part, 1 + rng.below(3)),
            _ => (part, 1),
        };
        for _ in 0..times {
            for token in any(rng, part, '|').split(',') {
                words.extend(
                    word(rng, token, tag)
                        .split(' ')
                        .map(|word| Bytes::from(word.to_owned())),
                );
            }
        }
    }
    words
}

fn any(rng: &mut Rng, choices: &'static str, separator: char) -> &'static str {
    rng.pick(&choices.split(separator).collect::<Vec<_>>())
}

fn word(rng: &mut Rng, token: &'static str, tag: &str) -> String {
    let most = rng.pick(&[4, 12, 700]);
    let number = rng.below(most);
    match token {
        "K" => format!("{tag}{}{}", any(rng, "H L S Z X", ' '), number % 2),
        "H" | "L" | "S" | "Z" | "X" if rng.one_in(40) => format!("{tag}mixed"),
        "H" | "L" | "S" | "Z" | "X" | "N" | "G" | "T" => format!("{tag}{token}{}", number % 2),
        // A list that no command replaces by a set, whose order in Redis is random.
        "O" => format!("{tag}ordered"),
        "m" => match number % 100 {
            7 => format!("{number:0300}"),
            8..40 => format!("{number:040}"),
            99 if number == 99 => "x".repeat(40_000),
            _ => number.to_string(),
        },
        "i" if rng.one_in(30) => any(rng, "x|9223372036854775807|-9223372036854775807", '|').into(),
        "i" => (number as i64 * rng.pick(&[1, 1, -1])).to_string(),
        "f" if rng.one_in(500) => any(rng, "nan|x|1e400", '|').into(),
        "f" if rng.one_in(20) => any(rng, "inf|-inf|1e30|-2.5e-9", '|').into(),
        "f" => (number as f64 / 10.0 - 0.5).to_string(),
        "r" => any(rng, "|(", '|').to_owned() + &word(rng, "f", tag),
        "n" if rng.one_in(4) => any(rng, "-|+|x", '|').into(),
        "n" => any(rng, "[|(", '|').to_owned() + &word(rng, "m", tag),
        "d" => format!("5-{}", number % 60),
        "t" => rng
            .pick(&[1u64, 4_000_000_000, 4_000_000_001, 4_000_000_002])
            .to_string(),
        "F" | "D" => {
            let (name, token) = if token == "F" {
                ("fields", "m")
            } else {
                ("ids", "d")
            };
            let all = Vec::from_iter((0..1 + number % 4).map(|_| word(rng, token, tag)));
            format!("{name} {} {}", all.len(), all.join(" "))
        }
        "p" => [180.0, 80.0]
            .map(|limit| (limit * (rng.below(1 << 20) as f64 / 524_288.0 - 1.0)).to_string())
            .join(" "),
        literal => literal.into(),
    }
}

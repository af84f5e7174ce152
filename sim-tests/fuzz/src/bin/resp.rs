//! Requests of Redis. The first byte chooses the limits and the size of a read; the rest is what a
//! client sends.
#![no_main]

use bytes::{Bytes, BytesMut};
use fuzz::{Keys, request};
use kv_redis::request::{Limits, Parser, ProtocolError};
use kv_redis::{MAX_VALUE, Protocol, Reply, table};
use world::codec::{decode, encode};

fuzz::target!(seeds, read);

const AUTHENTICATED: Limits = Limits {
    arguments: 64 << 10,
    argument_bytes: MAX_VALUE,
};
/// So many requests of an input are executed, each with so much work.
const EXECUTED: usize = 8;
const WORK: u64 = 1 << 20;

type Requests = (Vec<Vec<Bytes>>, Option<ProtocolError>);

fn requests(mut parser: Parser, sent: &[u8], step: usize, limits: Limits) -> Requests {
    let (mut buffer, mut all) = (BytesMut::new(), Vec::new());
    for piece in sent.chunks(step) {
        buffer.extend_from_slice(piece);
        loop {
            match parser.next(&mut buffer, limits) {
                Ok(Some(request)) => all.push(request),
                Ok(None) => break,
                Err(error) => return (all, Some(error)),
            }
        }
        assert!(parser.wanted(&buffer) <= limits.argument_bytes + 2);
    }
    (all, None)
}

fn read(input: &[u8]) -> bool {
    let Some((first, sent)) = input.split_first() else {
        return false;
    };
    let limits = [AUTHENTICATED, Limits::UNAUTHENTICATED][usize::from(first >> 7)];
    let step = usize::from(first & 0x7f) + 1;
    let whole = requests(Parser::default(), sent, usize::MAX, limits);
    assert_eq!(requests(Parser::default(), sent, step, limits), whole);
    let mut skipping = Parser::default();
    skipping.skip_arguments();
    let skipped = requests(skipping, sent, step, limits);
    assert_eq!((skipped.0.len(), skipped.1), (whole.0.len(), whole.1));

    let mut keys = Keys::new(WORK);
    let ops = whole.0.iter().filter_map(|request| Keys::parse(request));
    for op in ops.take(EXECUTED) {
        assert_eq!(decode(&encode(&op)).as_ref(), Some(&op));
        let _ = (op.bytes(), op.level());
        if let Some(reply) = keys.execute(&op) {
            reply.write(Protocol::V3, &mut BytesMut::new());
        }
    }
    !whole.0.is_empty() && whole.1.is_none()
}

/// Commands with the options that a fuzzer would not guess.
const TYPED: &[&str] = &[
    "SET a \"\\x31\\n\" NX GET EX 10\nGETEX a PXAT 1900000000000\nSET a 'b\\'' XX KEEPTTL",
    "SET a 1.5\nINCRBYFLOAT a 1e3\nEXPIRE a 10 GT\nCOPY a b DB 1 REPLACE\nSETRANGE a 3 x",
    "BITFIELD a SET u8 #1 7 OVERFLOW SAT INCRBY i5 3 1 GET u4 0\nBITCOUNT a 0 -1 BIT",
    "MSET a abc b bcd\nLCS a b IDX MINMATCHLEN 1 WITHMATCHLEN\nBITOP XOR c a b\nBITPOS c 1 0 2 BYTE",
    "PFADD a x y\nAPPEND a x\nPFMERGE b a\nPFCOUNT a b",
    "RPUSH a 3 1 2\nLPOS a 1 RANK -1 COUNT 2 MAXLEN 3\nLINSERT a BEFORE 1 0\nLMPOP 1 a LEFT COUNT 2",
    "RPUSH a 3 1\nSORT a BY w* LIMIT 0 2 GET # DESC ALPHA STORE b\nLMOVE a b LEFT RIGHT",
    "HSET a f 1\nHINCRBYFLOAT a f 2\nHRANDFIELD a -2 WITHVALUES\nHSCAN a 0 MATCH [e-g]* COUNT 5",
    "SADD a 1 2\nSINTERCARD 2 a a LIMIT 1\nSRANDMEMBER a -3\nSPOP a 1",
    "ZADD a GT CH 1 x 2 y\nZRANGE a (3 -inf BYSCORE REV LIMIT 0 1 WITHSCORES\nZLEXCOUNT a [x +",
    "ZADD a 1 x\nZUNIONSTORE b 2 a a WEIGHTS 1 2 AGGREGATE MAX\nZMPOP 1 b MIN COUNT 1",
    "GEOADD a 13 38 x\nGEOSEARCH a FROMLONLAT 13 38 BYBOX 9 9 km ASC COUNT 1 ANY WITHDIST",
    "GEOADD a 13 38 x\nGEORADIUSBYMEMBER a x 5 mi STOREDIST b\nGEOHASH a x",
    "XADD a MAXLEN ~ 5 LIMIT 9 1-* f v\nXRANGE a (0-1 + COUNT 1\nXSETID a 5 ENTRIESADDED 3",
    "XADD a 1 f v\nXGROUP CREATE a g 0 ENTRIESREAD 0\nXREADGROUP GROUP g c COUNT 1 STREAMS a >\n\
     XCLAIM a g d 0 1 IDLE 5 RETRYCOUNT 2 FORCE\nXAUTOCLAIM a g c 0 0 COUNT 1 JUSTID\n\
     XPENDING a g IDLE 0 - + 5\nXINFO STREAM a FULL COUNT 2",
];

fn seeds() -> Vec<Vec<u8>> {
    let shortest = table::rows().map(|row| {
        let mut words = request(&row.name.replace('|', " "));
        words.resize(row.arity.unsigned_abs() as usize, "1".into());
        let mut sent = BytesMut::from(&[7][..]);
        Reply::Array(words.into_iter().map(Reply::Bulk).collect()).write(Protocol::V2, &mut sent);
        sent.to_vec()
    });
    // Typed, a word can grow without its length.
    let names = table::rows().map(|row| {
        let arguments = " 1".repeat(row.arity.unsigned_abs() as usize - 1);
        row.name.replace('|', " ") + &arguments
    });
    let typed = TYPED.iter().map(|lines| lines.to_string()).chain(names);
    let typed = typed.map(|lines| format!("\x1f{lines}\r\n").into_bytes());
    shortest.chain(typed).collect()
}

//! Conversations that the random commands do not cover: about the connection, the server and
//! transactions, and bytes that are no commands.

use crate::wire::{self, Wire};
use bytes::Bytes;
use kv_redis::request::words;

/// Each on a connection of its own. Of a command after `~` only the kind of reply is compared: it
/// says something of the server or the moment. One after `!` differs on purpose, see the README.
#[rustfmt::skip]
const CONVERSATIONS: &[&[&str]] = &[
    &["ping", "PING hello", "ping a b", "echo", "echo a", "echo a b", "PiNg"],
    &[
        "foo", "foo bar", "foo bar 'b a z' \"\\x01\"", "FOO", "''", "get", "get a b", "GET", "set a", "mget",
        "incrby a", "strlen", "client", "config", "object", "command foo", "memory", "cluster", "hello 3 foo",
    ],
    &["~hello", "~hello 3", "~hello 2", "~hello 3 setname me", "client getname", "~hello 2"],
    &[
        "hello 1", "hello 4", "hello x", "hello 3 auth", "hello 3 auth a b", "hello 3 setname", "hello 3 setname 'a b'",
        "~hello 3 auth default x", "get absent", "~hello 2", "get absent", "hello -1", "hello 99999999999999999999",
    ],
    &["auth", "auth x", "auth default x", "auth a b", "auth a b c"],
    &["select 0", "select 1", "select -1", "select 16", "select x", "select", "select 0 0", "select 00"],
    &["quit", "ping"],
    &["quit now"],
    &[
        "client getname", "client setname me", "client getname", "client setname 'a b'", "client setname", "client setname ''",
        "client getname", "CLIENT GETNAME x", "~client id", "client id x", "~client info", "client info x", "~client list",
        "client list id", "client list id x", "client list type foo", "~client list type normal", "client list type pubsub",
        "client list foo", "client list id 999999999", "client foo", "client help x", "~client help",
    ],
    &[
        "client kill 1.2.3.4:5", "client kill id 99999999", "client kill id x", "client kill id 0", "client kill addr 1.2.3.4:5",
        "client kill foo bar", "client kill foo", "client kill", "client kill type foo", "client kill type pubsub",
        "client kill user foo", "client kill user default id 99999999", "client kill skipme maybe", "client kill id 9999999 skipme no",
        "client kill laddr 1.2.3.4:5", "client kill id",
    ],
    &[
        "client no-evict on", "client no-evict off", "client no-evict foo", "client no-evict", "client unblock 99999999",
        "client unblock x", "client unblock 99999999 timeout", "client unblock 99999999 foo", "client getredir",
        "client tracking off", "!client tracking foo", "!client trackinginfo", "!client caching yes", "!client caching foo",
        "!client pause 0", "!client pause x", "!client pause 1 foo", "!client pause 1 write", "!client unpause", "client reply foo",
        "client reply on", "client reply", "!client pause -1",
    ],
    &[
        "~command", "command count x", "~command count", "command getkeys", "command getkeys get", "command getkeys get a",
        "command getkeys foo a", "command getkeys ping", "command getkeys mset a 1 b 2", "command getkeys bitop and a b c",
        "command getkeys copy a b", "command getkeys exists a b c", "command getkeysandflags get a",
        "command getkeysandflags set a b", "command getkeysandflags mget a b", "command info foo", "~command info get",
        "~command info get", "~command info set", "~command info mget mset foo", "~command info GET",
        "command list filterby pattern getr*", "command list filterby aclcat hyperloglogx", "command list filterby module foo",
        "command list filterby foo bar", "command list foo", "~command list", "command docs foo", "~command docs get",
        "command foo", "~command help", "command help x",
    ],
    &["~hello 3", "~command info get", "command info foo", "command docs foo", "command getkeysandflags get a"],
    &[
        "config get databasesx", "config get maxmemory", "config get appendfsyncx", "~config get timeout save", "config get",
        "config get maxmemory maxmemory", "config get MAXMEMORY", "config set", "!config set maxmemory",
        "config resetstat", "config resetstat x", "config foo", "~config help", "~config get *", "!config set foo bar",
    ],
    &["~hello 3", "config get maxmemory", "config get foo"],
    &[
        "set s hello", "set n 12", "set long aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", "append p abc",
        "object encoding s", "object encoding n", "object encoding long", "object encoding absent", "object refcount s",
        "object refcount absent", "!object idletime s", "!object idletime absent", "!object freq s", "!object freq absent", "object encoding",
        "object encoding a b", "object foo s", "~object help", "~memory usage s", "memory usage absent", "memory usage",
        "~memory usage s samples 5", "memory usage s samples", "memory usage s foo 5", "memory usage s samples x", "memory usage s samples -1",
        "memory foo", "~memory help", "~memory doctor", "!memory stats", "!memory malloc-stats", "memory purge",
    ],
    &[
        "flushall", "scan 0 match", "scan 0 count 0", "scan 0 count x", "scan 0 count -1", "scan 0 foo bar", "scan x", "scan",
        "scan 18446744073709551616", "~scan 0", "~scan 0 count 1000000", "~scan 0 match a count 5 type string", "~scan 0 match a match b",
        "set a 1", "keys", "keys *", "keys b*", "keys a b", "dbsize", "dbsize x", "randomkey", "randomkey x", "flushall foo", "flushall async",
        "flushdb sync", "flushdb async x", "dbsize", "randomkey", "keys *",
    ],
    &[
        "multi", "set a 1", "incr a", "get a", "exec", "exec", "discard", "multi", "multi", "get a", "exec", "multi", "discard", "exec",
        "multi x", "!exec x", "discard x", "multi", "exec", "multi", "foo", "get a", "exec", "multi", "get", "discard", "get a",
        "multi", "set a x", "incr a", "get a", "exec", "multi", "incrby a x", "get a", "exec", "multi", "set a 1 foo", "exec",
    ],
    &[
        "set w 1", "watch w", "set w 2", "multi", "get w", "exec", "watch w", "multi", "get w", "exec", "watch", "watch w", "multi", "watch w",
        "get w", "exec", "watch w", "set w 3", "unwatch", "multi", "get w", "exec", "watch w", "set w 4", "multi", "discard", "multi", "get w",
        "exec", "unwatch x", "watch w", "multi", "unwatch", "ping", "exec", "watch absent", "del absent", "multi", "ping", "exec",
        "watch absent", "set absent 1", "del absent", "multi", "ping", "exec", "watch w", "set w 4", "expire w 100", "multi", "exec",
    ],
    &["~hello 3", "set w 1", "watch w", "set w 2", "multi", "get w", "exec", "multi", "get absent", "exec", "reset", "get absent"],
    &[
        "multi", "ping", "ping a", "echo x", "select 0", "client getname", "client setname me", "config get maxmemory", "~time", "object encoding absent", "~exec",
    ],
    &[
        "watch w", "set w 5", "multi", "unwatch", "set w 6", "exec", "watch w", "set w 7", "exec", "multi", "get w", "exec",
        "multi", "client setname early", "discard", "client getname", "multi", "client setname me", "client getname", "exec",
    ],
    &["multi", "set r 1", "reset", "exec", "get r", "reset x", "client setname me", "reset", "client getname"],
    &["!readonly", "!readwrite", "!asking", "readonly x", "wait 0 0", "wait 0", "wait x 0", "wait 0 x", "wait 0 -1", "~time", "time x", "~lastsave"],
    &[
        "~slowlog get", "~slowlog len", "slowlog reset", "slowlog foo", "slowlog get x", "~slowlog help", "latency latest", "latency reset",
        "latency history foo", "latency foo", "~latency doctor", "~latency help", "function flush", "function list", "script flush",
        "!script exists foo", "!function foo", "!script foo", "~info", "~info server", "info foo", "~lolwut",
    ],
    &[
        "function flush a", "function flush a b", "function restore a b c", "script flush a", "pubsub channels a b",
        "pubsub shardchannels a b", "acl CAT a b", "acl log a b", "acl genpass a", "acl genpass 1 2", "acl setuser 'a b'",
    ],
    &[
        "!cluster keyslot a", "!cluster keyslot {a}b", "cluster keyslot", "!cluster foo", "~cluster info", "~cluster nodes", "~cluster slots",
        "~cluster shards", "~cluster myid", "~cluster links", "cluster countkeysinslot x", "cluster countkeysinslot 99999",
        "cluster getkeysinslot 1 x", "cluster getkeysinslot 99999 1", "cluster getkeysinslot 5 -1", "cluster replicas foo", "!cluster help",
    ],
    &[
        "set t 1", "ttl t", "pttl t", "expiretime t", "pexpiretime t", "ttl absent", "pttl absent", "expiretime absent", "expireat t 9999999999",
        "expiretime t", "~pexpiretime t", "pexpireat t 9999999999999", "~pexpiretime t", "set t 1 exat 9999999999", "expiretime t",
        "set t 1 pxat 9999999999999", "~pexpiretime t", "set t 1 exat 1", "get t", "set t 1 ex 0", "set t 1 ex -1", "set t 1 ex x", "set t 1 ex",
        "set t 1 px 9223372036854775807", "set t 1 exat 9223372036854775807", "getex t exat 9999999999", "getex t exat 1", "exists t",
    ],
    &[
        "set d hello", "~dump d", "restore e 0 x", "restore e -1 x", "restore e x x", "!restore d 0 x", "restore d 0 x replace", "restore e 0",
        "restore e 0 x foo", "set n 12", "!dump n", "dump absent",
    ],
    &[
        "set type 1", "type type", "type absent", "!lpush list a", "!sadd set a", "copy type type", "copy type {type}2 db 0", "!copy type {type}2 db 1",
        "copy type {type}2 db x", "rename absent {absent}a", "rename type type", "renamenx type type", "renamenx absent {absent}b", "touch", "!debug sleep 0",
    ],
];

/// Bytes as they are; then the connection is read until the server closes it, or has answered PING.
const BYTES: &[&[u8]] = &[
    b"*0\r\n",
    b"*-1\r\n",
    b"*-10\r\n",
    b"*x\r\n",
    b"*\r\n",
    b"* 1\r\n",
    b"*99999999999999999999\r\n",
    b"*1\r\n$x\r\n",
    b"*1\r\n$-1\r\n",
    b"*1\r\n$\r\n",
    b"*1\r\n$536870913\r\n",
    b"*1\r\nfoo\r\n",
    b"*1\r\n+foo\r\n",
    b"*1\r\n\r\n",
    b"*1\r\n$0\r\n\r\n",
    b"*2\r\n$4\r\nping\r\n:5\r\n",
    b"*1\r\n$4\r\npingxx",
    b"\r\n",
    b"\n\n",
    b"  \r\n",
    b"ping\n",
    b"  PING   a  \r\n",
    b"echo \"a\\x41\\n\\t\\q\"\r\n",
    b"echo 'a\\'b\\n'\r\n",
    b"echo \"a\r\n",
    b"echo 'a\r\n",
    b"echo \"a\"b\r\n",
    b"echo a\"b\"\r\n",
    b"echo ''\r\n",
    b"$4\r\n",
    b"GET / HTTP/1.1\r\n",
    b"client reply skip\r\nping a\r\nping b\r\n",
    b"client reply off\r\nping a\r\nclient reply on\r\nping b\r\n",
    b"client reply off\r\nclient reply skip\r\nping a\r\nclient reply on\r\n",
];

/// The number of differences.
pub fn compare(redis: &str, other: &str) -> usize {
    let mut different = 0;
    for lines in CONVERSATIONS {
        let (theirs, ours) = (talk(redis, lines), talk(other, lines));
        for ((line, theirs), ours) in lines.iter().zip(theirs).zip(ours) {
            let same = match line.as_bytes()[0] {
                b'!' => true,
                b'~' => theirs.first() == ours.first(),
                _ => theirs == ours,
            };
            if !same {
                different += 1;
                wire::print(line, &theirs, &ours);
            }
        }
    }
    for bytes in BYTES {
        let (theirs, ours) = (answers(redis, bytes), answers(other, bytes));
        if theirs != wire::without_size(&ours) {
            different += 1;
            wire::print(&wire::shown(bytes), &theirs, &ours);
        }
    }
    different
}

/// The reply to each line; nothing once the connection is closed.
fn talk(address: &str, lines: &[&str]) -> Vec<Vec<u8>> {
    let mut wire = Wire::connect(address);
    let replies = lines.iter().map(|line| {
        let line = line.trim_start_matches(['~', '!']);
        let command: Vec<Bytes> = words(line.as_bytes()).expect("quotes are closed");
        wire.send_commands(&[command]);
        wire.reply().unwrap_or_default()
    });
    replies.collect()
}

/// All that a server answers to some bytes and a PING.
fn answers(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut wire = Wire::connect(address);
    wire.send(&[bytes, b"ping last\r\n"].concat());
    let mut answers = Vec::new();
    while let Some(reply) = wire.reply() {
        answers.extend_from_slice(&reply);
        if reply.ends_with(b"last\r\n") {
            return answers;
        }
    }
    answers.extend_from_slice(b"(closed)");
    answers
}

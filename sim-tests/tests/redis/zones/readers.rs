//! Scripts and transactions across groups: those that only read write nothing, and none pays a
//! round trip for each field or for each key.

use super::*;
use crate::redis::counts::{cost, on};
use world::observe::sink::hits;

/// Looks a name up in a directory, and then reads the inode, as JuiceFS does.
const LOOKUP: &str = "return(redis.call('get',ARGV[2]..redis.call('hget',KEYS[1],ARGV[1])))";

/// The sum of a declared and an undeclared key. It fails unless that is 0.
const BALANCE: &str = "assert(redis.call('get',KEYS[1])+redis.call('get',ARGV[1])==0)return(0)";

/// Finishes a job and takes the next from a list, as BullMQ for Node.js does. Of the jobs' keys
/// only one is declared, and an undeclared one decides whether the script goes on.
const NEXT_JOB: &str = "local\tlock=ARGV[1]..ARGV[2]..':lock'\t\
    if(not(redis.call('get',lock)))then\treturn(-2)end\t\
    redis.call('del',lock)redis.call('hset',KEYS[4],'finished',1)\
    redis.call('lrem',KEYS[2],-1,ARGV[2])\
    redis.call('xadd',KEYS[3],'*','finished',('x'):rep(500))\
    local\tid=redis.call('rpoplpush',KEYS[1],KEYS[2])\
    redis.call('set',ARGV[1]..id..':lock',1,'px',30000)\
    redis.call('hincrby',ARGV[1]..id,'attempts',1)\
    return(tonumber(id))";

/// BullMQ's `moveToActive`. It needs a page of the stream between its two undeclared keys.
const TAKE_JOB: &str = "local\tid=redis.call('rpoplpush',KEYS[1],KEYS[2])\
    redis.call('set',ARGV[1]..id..':lock',1,'px',30000)\
    redis.call('xadd',KEYS[3],'*','active',('x'):rep(250))\
    redis.call('hincrby',ARGV[1]..id,'attempts',1)\
    return(tonumber(id))";

/// BullMQ's `moveToFinished` as Python calls it, which takes no next job. Its undeclared keys are
/// made of the declared key of the job.
const FINISH_JOB: &str = "if(redis.call('scard',KEYS[4]..':dependencies')~=0)then\treturn(-4)end\t\
    if(not(redis.call('get',KEYS[4]..':lock')))then\treturn(-2)end\t\
    redis.call('del',KEYS[4]..':lock')redis.call('hset',KEYS[4],'finished',1)\
    redis.call('lrem',KEYS[2],-1,ARGV[1])\
    redis.call('xadd',KEYS[3],'*','finished',('x'):rep(250))\
    return(0)";

#[simulated::test]
async fn a_script_that_only_reads_across_groups_writes_no_entry() {
    on(2, |cluster| async move {
        let ([near, far], mut redis) = (two_keys(&cluster).await, proxy(1).await);
        let fill = (0..5).map(|n| format!("hset {near} file{n} {n};set {{{far}}}{n} inode{n};"));
        pipe(&mut redis, &String::from_iter(fill)).await;
        let lookup = |eval: &str, n: usize| format!("{eval} {LOOKUP} 1 {near} file{n} {{{far}}}");
        let inode = |n: usize| Reply::bulk(format!("inode{n}"));
        let heavy =
            format!("eval for\ti=1,1e6\tdo\tend\treturn(redis.call('hlen',KEYS[1])) 1 {near}");
        let many =
            "eval local\tn=0\tfor\ti=1,5000\tdo\tn=n+redis.call('exists','k'..i)end\treturn(n) 0";
        let failing = format!("eval return(redis.call('get',KEYS[1])) 2 {near} {far}");
        // The library gets the scripts.
        let all = format!("{};{heavy};{many};{failing}", lookup("eval", 0));
        for _ in 0..2 {
            pipe(&mut redis, &all).await;
            sleep(Duration::from_secs(1)).await;
        }
        let reads = async {
            for n in 0..5 {
                assert_eq!(ask(&mut redis, &lookup("eval", n)).await, inode(n));
                assert_eq!(ask(&mut redis, &lookup("eval_ro", n)).await, inode(n));
            }
            let lookups = Vec::from_iter((0..5).map(|n| lookup("eval", n))).join(";");
            let inodes = Vec::from_iter((0..5).map(inode));
            assert_eq!(pipe(&mut redis, &lookups).await, inodes);
            let queued = ask(&mut redis, &format!("multi;{lookups};exec")).await;
            assert_eq!(queued, Reply::Array(inodes));
            assert_eq!(ask(&mut redis, &heavy).await, Reply::Integer(5));
            assert_eq!(ask(&mut redis, many).await, Reply::Integer(0));
            assert!(matches!(ask(&mut redis, &failing).await, Reply::Error(_)));
        };
        assert_eq!(cost(&cluster, reads).await, 0);
    })
    .await;
}

#[simulated::test]
async fn a_transaction_that_only_reads_within_a_group_writes_no_entry() {
    on(1, |cluster| async move {
        let mut redis = proxy(1).await;
        pipe(&mut redis, "set a 1;set b 2;set {a}c 3").await;
        let reads = async {
            for (other, value) in [("b", "2"), ("{a}c", "3")] {
                let both = ask(&mut redis, &format!("multi;get a;get {other};exec")).await;
                assert_eq!(
                    both,
                    Reply::Array(vec![Reply::bulk("1"), Reply::bulk(value)])
                );
            }
        };
        assert_eq!(cost(&cluster, reads).await, 0);
    })
    .await;
}

/// Without the second read, the script would fail on half of a transfer.
#[simulated::test]
async fn a_reader_of_busy_keys_sees_no_half_of_a_transfer_and_does_not_starve() {
    on(2, |cluster| async move {
        let [near, far] = two_keys(&cluster).await;
        ask(&mut proxy(1).await, &format!("mset {near} 0 {far} 0")).await;
        let is_over = Arc::new(AtomicBool::new(false));
        let client = |n: usize, mut redis: Connection| {
            let transfer = format!("multi;incr {near};decr {far};exec");
            let (check, is_over) = (format!("eval {BALANCE} 1 {near} {far}"), is_over.clone());
            async move {
                while n == 0 && !is_over.load(Relaxed) {
                    ask(&mut redis, &transfer).await;
                    sleep(between(1, 10)).await;
                }
                for _ in 0..100 * n {
                    assert_eq!(ask(&mut redis, &check).await, Reply::Integer(0));
                }
                is_over.store(true, Relaxed);
            }
        };
        let address = |n: usize| redis_address(RedisPort::Proxy, 1 + n as u64, 1);
        crowd(2, address, client).await;
    })
    .await;
}

/// Plain writes leave no leader hint, so only its failures send the reader to the locks.
#[simulated::test]
async fn a_reader_takes_locks_after_two_failures() {
    across(2, |zones| async move {
        let (one, two) = (tags(&zones, 1).await, tags(&zones, 2).await);
        let (incr, mut writer) = (format!("incr {}", two[0]), client(2).await);
        let script = "return(redis.call('exists',KEYS[1],KEYS[2]))";
        let (line, mut reader) = (
            format!("eval {script} 2 {} {}", one[0], two[0]),
            client(3).await,
        );
        ask(&mut writer, &incr).await;
        let is_over = AtomicBool::new(false);
        let writes = async {
            while !is_over.load(Relaxed) {
                ask(&mut writer, &incr).await;
            }
        };
        let reads = async {
            for _ in 0..20 {
                assert_eq!(ask(&mut reader, &line).await, Reply::Integer(1));
            }
            is_over.store(true, Relaxed);
        };
        tokio::join!(writes, reads);
        assert!(hits("script: its keys keep changing, and are locked") > 0);
    })
    .await;
}

/// The script is denied a command whenever it reads an odd number.
#[simulated::test]
async fn a_discarded_execution_leaves_no_entry_in_the_acl_log() {
    across(2, |zones| async move {
        let (one, two) = (tags(&zones, 1).await, tags(&zones, 2).await);
        let (incr, mut writer) = (format!("incr {}", two[0]), client(2).await);
        let script = "local\todd=redis.call('get',KEYS[2])%2\t\
            if(odd==1)then\tredis.pcall('strlen',KEYS[1])end\treturn(odd)";
        let line = format!("eval {script} 2 {} {}", one[0], two[0]);
        let mut reader = client(3).await;
        ask(&mut reader, "acl setuser app on >secret ~* +@all -strlen").await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(ask(&mut reader, "auth app secret").await, Reply::ok());
        ask(&mut writer, &incr).await;
        let is_over = AtomicBool::new(false);
        let writes = async {
            while !is_over.load(Relaxed) {
                ask(&mut writer, &incr).await;
            }
        };
        let reads = async {
            for _ in 0..40 {
                ask(&mut reader, "acl log reset").await;
                let is_odd = ask(&mut reader, &line).await == Reply::Integer(1);
                let log = ask(&mut reader, "acl log").await;
                assert_eq!(log != Reply::Array(Vec::new()), is_odd, "{log:?}");
                // The server forgets that the script has needed locks.
                sleep(Duration::from_secs(2)).await;
            }
            is_over.store(true, Relaxed);
        };
        tokio::join!(writes, reads);
        assert!(hits("script: its keys keep changing, and are locked") > 0);
    })
    .await;
}

#[simulated::test]
async fn a_script_that_depends_on_the_time_takes_locks() {
    on(2, |cluster| async move {
        let ([near, far], mut redis) = (two_keys(&cluster).await, proxy(1).await);
        ask(&mut redis, &format!("set {far} v px 60000")).await;
        for (n, call) in (1..).zip(["'time'", "'pttl',KEYS[2]", "'pexpire',KEYS[2],1,'gt'"]) {
            let line = format!("eval redis.call({call}) 2 {near} {far}");
            assert_eq!(ask(&mut redis, &line).await, Reply::Null);
            assert_eq!(hits("script: it turns out to need locks"), n, "{call}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_script_is_tried_without_locks_only_while_it_has_not_written_lately() {
    on(2, |cluster| async move {
        let ([near, far], mut redis) = (two_keys(&cluster).await, proxy(1).await);
        let script = "if(ARGV[1])then\tredis.call('incr',KEYS[2])end";
        for n in 0..5 {
            ask(
                &mut redis,
                &format!("eval {script} 2 {{{near}}}{n} {far} 1"),
            )
            .await;
            sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(hits("script: it turns out to need locks"), 1);
        assert_eq!(number(&ask(&mut redis, &format!("get {far}")).await), 5);
        let read = format!("eval {script} 2 {near} {far}");
        for _ in 0..8 {
            ask(&mut redis, &read).await;
            sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(cost(&cluster, ask(&mut redis, &read)).await, 0);
    })
    .await;
}

#[simulated::test]
async fn a_script_across_groups_fetches_the_pages_of_its_fields_together() {
    on(2, |cluster| async move {
        let ([near, far], mut redis) = (two_keys(&cluster).await, proxy(1).await);
        for part in 0..5 {
            let fields = (0..1000).map(|n| format!(" {:032} 1", 2 * (1000 * part + n)));
            ask(
                &mut redis,
                &format!("hset {near}{}", String::from_iter(fields)),
            )
            .await;
        }
        let push = "local\tn=0\tfor\t_,job\tin\tipairs(ARGV)do\t\
            if(redis.call('hexists',KEYS[1],job)==0)then\t\
            redis.call('hset',KEYS[1],job,1)n=redis.call('lpush',KEYS[2],job)end\tend\treturn(n)";
        // Only odd fields are new, so the made-up replies about the others are wrong.
        let line = |offset: usize| {
            let jobs = (0..25).map(|n| format!(" {:032}", 397 * n + offset));
            format!("eval {push} 2 {near} {far}{}", String::from_iter(jobs))
        };
        assert_eq!(ask(&mut redis, &line(0)).await, Reply::Integer(12));
        sleep(Duration::from_millis(50)).await;
        let before = hits("txn: a coordinator fetches pages");
        assert_eq!(ask(&mut redis, &line(2)).await, Reply::Integer(24));
        let fetches = hits("txn: a coordinator fetches pages") - before;
        assert!((1..=4).contains(&fetches), "{fetches} round trips");
        let length = ask(&mut redis, &format!("hlen {near}")).await;
        assert_eq!(length, Reply::Integer(5024));
    })
    .await;
}

#[simulated::test]
async fn a_job_of_a_queue_without_a_tag_takes_few_round_trips() {
    across(2, |zones| async move {
        zones.lead(2, 1).await;
        let (one, two) = (tags(&zones, 1).await, tags(&zones, 2).await);
        for (zone, most) in [(1, 10), (3, 14)] {
            let (mut redis, prefix) = (client(zone).await, format!("queue{zone}:"));
            let [wait, active, events] =
                [&one[0], &two[0], &two[1]].map(|tag| format!("{tag}{prefix}"));
            let jobs = String::from_iter((1..=30).map(|id| format!(" {id}")));
            pipe(
                &mut redis,
                &format!("lpush {wait}{jobs};set {prefix}0:lock 1"),
            )
            .await;
            let finish = |id: i64| {
                let keys = format!("4 {wait} {active} {events} {prefix}{id}");
                format!("eval {NEXT_JOB} {keys} {prefix} {id}")
            };
            // The server learns the script, and the stream gets pages.
            for id in 0..15 {
                assert_eq!(ask(&mut redis, &finish(id)).await, Reply::Integer(id + 1));
            }
            let backlog = async {
                for id in 15..25 {
                    assert_eq!(ask(&mut redis, &finish(id)).await, Reply::Integer(id + 1));
                }
            };
            let spent = trips(backlog).await;
            assert!(spent <= 10 * most, "{spent} for 10 jobs in zone {zone}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_job_that_one_script_takes_and_another_finishes_takes_few_round_trips() {
    across(2, |zones| async move {
        zones.lead(2, 1).await;
        let (one, two) = (tags(&zones, 1).await, tags(&zones, 2).await);
        for (zone, most) in [(1, 10), (3, 16)] {
            let (mut redis, prefix) = (client(zone).await, format!("queue{zone}:"));
            let keys = [&one[0], &two[0], &two[1]].map(|tag| format!("{tag}{prefix}"));
            let jobs = String::from_iter((1..=30).map(|id| format!(" {id}")));
            ask(&mut redis, &format!("lpush {}{jobs}", keys[0])).await;
            let (keys, mut spent) = (keys.join(" "), 0);
            // In the first pass the server learns the scripts, and the stream gets pages.
            for ids in [1..16, 16..26] {
                let backlog = async {
                    for id in ids {
                        let take = format!("eval {TAKE_JOB} 3 {keys} {prefix}");
                        assert_eq!(ask(&mut redis, &take).await, Reply::Integer(id));
                        let finish = format!("eval {FINISH_JOB} 4 {keys} {prefix}{id} {id}");
                        assert_eq!(ask(&mut redis, &finish).await, Reply::Integer(0));
                    }
                };
                spent = trips(backlog).await;
            }
            assert!(spent / 10 <= most, "{spent} for 10 jobs in zone {zone}");
        }
    })
    .await;
}

#[simulated::test]
async fn a_script_whose_group_fails_while_it_fetches_pages_ends_within_its_timeout() {
    const FETCHES: &str = "txn: a coordinator fetches pages";
    across(2, |zones| async move {
        let (one, two) = (tags(&zones, 1).await, tags(&zones, 2).await);
        let (cluster, mut redis) = (&zones.cluster, client(1).await);
        let fields = String::from_iter((0..3000).map(|n| format!(" field{n} {n:020}")));
        ask(&mut redis, &format!("hset {}{fields}", two[0])).await;
        let script = "return(redis.call('hexists',KEYS[2],'field1500'))";
        let line = format!("eval {script} 2 {} {}", one[0], two[0]);
        assert_eq!(ask(&mut redis, &line).await, Reply::Integer(1));
        sleep(Duration::from_secs(2)).await;

        let [first, second, third] = [1, 2, 3].map(|node| cluster.key(2, node));
        let (call, before, began) = (commands(&line), hits(FETCHES), now());
        let outage = async {
            while hits(FETCHES) == before {
                assert!(began.elapsed() < Duration::from_secs(2), "no fetch");
                sleep(Duration::from_millis(1)).await;
            }
            cluster.nodes.partition(&[&[first], &[second], &[third]]);
        };
        let (answers, ()) = tokio::join!(redis.exchange(&call, Duration::from_secs(10)), outage);
        let took = began.elapsed();
        cluster.nodes.heal();
        assert!(answers[0].is_err(), "{answers:?}");
        assert!(took < Duration::from_millis(4500), "{took:?}");
    })
    .await;
}

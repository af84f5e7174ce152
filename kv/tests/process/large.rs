//! What the simulation cannot see of large requests: real sockets, and the memory of a server.

use crate::cluster::Up;
use crate::machine::{signal, turn, until};
use crate::memory::peak;
use crate::redis::{Redis, proxy};
use std::io::Write;
use std::net::Shutdown;
use std::time::Duration;

fn request(words: &[String]) -> String {
    let word = |word: &String| format!("${}\r\n{word}\r\n", word.len());
    format!("*{}\r\n", words.len()) + &String::from_iter(words.iter().map(word))
}

fn ask(redis: &mut Redis, words: &[String]) -> String {
    let sent = redis.0.get_mut().write_all(request(words).as_bytes());
    sent.expect("the server reads");
    redis.reply()
}

fn mset(keys: usize) -> Vec<String> {
    let pairs = (0..keys).flat_map(|n| [format!("key:{n}"), n.to_string()]);
    ["mset".to_owned()].into_iter().chain(pairs).collect()
}

#[test]
fn little_memory_takes_what_it_can_and_refuses_the_rest_on_an_open_connection() {
    let _turn = turn();
    let up = Up::start_with(2, 1, 1, &["--memory=256M"]);
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    let set = |mib: usize| ["set".into(), "long".into(), "x".repeat(mib << 20)];
    for beyond in [&mset(80_000)[..], &mset(200_000), &set(40)] {
        let reply = ask(&mut redis, beyond);
        assert!(reply.contains("the limit is"), "{reply}");
        assert_eq!(redis.ask("dbsize"), "0");
    }
    assert_eq!(redis.ask("multi"), "OK");
    let queued = [(); 5].map(|()| ask(&mut redis, &set(9)));
    assert!(
        queued[0] == "QUEUED" && queued[4].starts_with("-ERR a "),
        "{queued:?}"
    );
    assert!(redis.ask("exec").starts_with("-EXECABORT"));
    assert_eq!(ask(&mut redis, &mset(70_000)), "OK");
    let sets = String::from_iter((0..70_000).map(|n| format!("set key:{n} again\r\n")));
    let (mut sender, all) = (
        redis.0.get_ref().try_clone(),
        format!("multi\r\n{sets}exec\r\n"),
    );
    let sending = std::thread::spawn(move || sender.as_mut().unwrap().write_all(all.as_bytes()));
    let last = (0..70_002).map(|_| redis.reply()).last();
    assert_eq!(last.expect("replies").matches("OK").count(), 70_000);
    sending.join().unwrap().expect("the server reads");
    assert_eq!(ask(&mut redis, &set(20)), "OK");
    assert_eq!(redis.ask("dbsize"), "70001");
    assert!(redis.ask("get long") == set(20)[2]);
    if cfg!(target_os = "linux") {
        let peaks = Vec::from_iter(up.pids().into_values().map(peak));
        assert!(peaks.iter().all(|peak| *peak < 256), "{peaks:?} MiB");
    }
}

#[test]
fn a_reset_ends_a_large_write_and_what_follows_it_but_half_a_close_does_not() {
    let _turn = turn();
    let up = Up::start(2, 1, 1);
    up.settled();
    let (port, other) = (proxy(&up, 1, 1), up.pids()["kv-2-1"]);
    let mut redis = Redis::connect(port);
    for resets in [true, false] {
        // Nothing commits while the other group is stopped.
        signal("STOP", &[other]);
        let mut writer = Redis::connect(port);
        let all = format!(
            "ping\r\n{}set a 1\r\nget a\r\nset b 1\r\n",
            request(&mset(20_000))
        );
        let sent = writer.0.get_mut().write_all(all.as_bytes());
        sent.expect("the server reads");
        let mut clients = |text| redis.ask("client list").contains(text);
        until("the write is begun", Duration::from_secs(60), || {
            (clients("cmd=mset") || clients("cmd=set") || clients("cmd=get")).then_some(())
        });
        if resets {
            // A socket that is closed with an unread reply resets its connection.
            writer.0.get_ref().peek(&mut [0]).expect("a reply");
            drop(writer);
            std::thread::sleep(Duration::from_millis(200));
            signal("CONT", &[other]);
            until("the connection ends", Duration::from_secs(60), || {
                (redis.ask("client list").matches("id=").count() == 1).then_some(())
            });
        } else {
            let closed = writer.0.get_ref().shutdown(Shutdown::Write);
            closed.expect("it is open");
            signal("CONT", &[other]);
            let replies = [(); 5].map(|()| writer.reply());
            assert_eq!(replies, ["PONG", "OK", "OK", "1", "OK"]);
        }
        let size = until("the keys are free", Duration::from_secs(60), || {
            redis.ask("dbsize").parse::<u32>().ok()
        });
        assert_eq!(size, if resets { 0 } else { 20_002 });
    }
}

#[test]
fn a_script_may_store_more_than_its_own_memory() {
    let _turn = turn();
    let up = Up::start_with(1, 1, 1, &["--memory=2G"]);
    let mut redis = Redis::connect(proxy(&up, 1, 1));
    let mut eval = |code: &str| ask(&mut redis, &["eval", code, "0"].map(String::from));
    let store = "for i = 1, 70 do redis.call('rpush', 'l', string.rep('x', 2^20)) end";
    assert_eq!(
        eval(&format!("{store} return redis.call('llen', 'l')")),
        "70"
    );
    let refusal = eval(&store.replace("'rpush', 'l'", "'hset', 'h', 'f'"));
    assert!(refusal.contains("more than 64 MiB"), "{refusal}");
}

#[test]
fn a_crowd_with_more_work_than_fits_into_the_timeout_takes_turns() {
    let _turn = turn();
    let up = Up::start_with(2, 1, 1, &["--redis-timeout=500ms"]);
    // Its first write waits for the leaders.
    let mut first = Redis::connect(proxy(&up, 1, 1));
    assert!((0..20).any(|_| ask(&mut first, &mset(100)) == "OK"));
    std::thread::scope(|scope| {
        for client in 0..100 {
            let mut redis = Redis::connect(proxy(&up, 1, 1));
            let mut words = mset(1000);
            // Half of them write the same keys.
            let own = format!(":{}", client % 2 * client);
            words[1..].iter_mut().for_each(|word| *word += &own);
            scope.spawn(move || assert_eq!(ask(&mut redis, &words), "OK"));
        }
    });
    assert_eq!(first.ask("dbsize"), "51100");
}

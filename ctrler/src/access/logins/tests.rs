//! Crowds that log in at once. The hashes are of the cheapest kind, and the simulated disk lets
//! each take the time of a real one.

use super::turns::{IDLE_LINES, MAX_FAILED_AHEAD};
use super::*;
use crate::access::password;
use argon2::{Algorithm, Argon2, Params, PasswordHasher, Version};
use ctrler_client::users::User;
use tokio::task::JoinHandle;
use world::clock::{sleep, timeout};
use world::disk::{SimDisk, SimDiskOptions};
use world::sync::spawn;
use world::testing::{SIMULATED, block_on_test};

/// The time of one hash. Outside of the simulation it is really spent.
const HASH: Duration = Duration::from_millis(if SIMULATED { 25 } else { 1 });

fn cheap_hash(password: &[u8]) -> String {
    let params = Params::new(8, 1, 1, None).expect("the lowest cost");
    let hasher = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    let hash = hasher.hash_password_with_salt(password, b"one salt");
    hash.expect("a hash").to_string()
}

/// A user whose password is its name.
fn user(number: usize) -> Arc<Named> {
    let name = format!("site{number}");
    let user = User::new(Some(cheap_hash(name.as_bytes())), []);
    Arc::new(Named { name, user })
}

fn logins(threads: usize) -> Arc<Logins> {
    let options = SimDiskOptions {
        latency: (HASH, HASH),
        ..SimDiskOptions::default()
    };
    Arc::new(Logins::new(SimDisk::new("d", 1, options).disk(), threads))
}

fn host(number: u8) -> Option<IpAddr> {
    Some([10, 0, 0, number].into())
}

/// A client that connects anew whenever it has waited for 200 hashes.
fn client(
    logins: &Arc<Logins>,
    from: Option<IpAddr>,
    user: &Arc<Named>,
    password: &str,
) -> JoinHandle<Result<u128, Denied>> {
    let (logins, user, password) = (logins.clone(), user.clone(), password.to_owned());
    spawn(async move {
        loop {
            let attempt = logins.check(from, Some(user.clone()), password.as_bytes());
            if let Ok(answer) = timeout(200 * HASH, attempt).await {
                return answer;
            }
        }
    })
}

/// Lets each user log in from these hosts. Returns the number of refusals.
async fn refused(logins: &Arc<Logins>, users: &[Arc<Named>], hosts: &[u8]) -> usize {
    let mut clients = Vec::new();
    for user in users {
        let from = |number: &u8| client(logins, host(*number), user, &user.name);
        clients.extend(hosts.iter().map(from));
    }
    let mut refused = 0;
    for client in clients {
        refused += usize::from(client.await.expect("it ends").is_err());
    }
    refused
}

#[test]
fn a_thousand_impatient_users_on_five_hosts_cost_one_hash_each() {
    block_on_test(async {
        let (logins, users) = (logins(2), Vec::from_iter((0..1000).map(user)));
        let hosts = [1, 1, 2, 3, 4, 5];
        assert!(users.len() * 5 > IDLE_LINES);
        assert_eq!(refused(&logins, &users, &hosts).await, 0);
        assert_eq!(logins.checks.counts(), (1000, 0));
    });
}

#[test]
fn the_attempt_of_a_caller_that_has_left_is_checked_all_the_same() {
    block_on_test(async {
        let (logins, users) = (logins(1), Vec::from_iter((0..50).map(user)));
        for user in &users {
            let attempt = logins.check(host(1), Some(user.clone()), user.name.as_bytes());
            assert!(futures_util::FutureExt::now_or_never(attempt).is_none());
        }
        while logins.checks.counts().1 > 0 {
            sleep(HASH).await;
        }
        assert_eq!(logins.checks.counts().0, 50);
        assert_eq!(refused(&logins, &users, &[1, 2]).await, 0);
        assert_eq!(logins.checks.counts().0, 50);
    });
}

#[test]
fn guesses_for_all_users_from_another_host_delay_the_right_passwords_by_one_hash() {
    block_on_test(async {
        let (logins, users) = (logins(1), Vec::from_iter((0..100).map(user)));
        for (user, guess) in users.iter().flat_map(|user| [(user, "a"), (user, "b")]) {
            client(&logins, host(9), user, guess);
        }
        while logins.checks.counts().0 == 0 {
            sleep(HASH).await;
        }
        let before = logins.checks.counts().0;
        assert_eq!(refused(&logins, &users, &[1]).await, 0);
        assert!(logins.checks.counts().0 - before <= 100 + 1);
    });
}

#[test]
fn an_outdated_password_on_the_same_host_is_hashed_once() {
    block_on_test(async {
        let (logins, users) = (logins(1), Vec::from_iter((0..300).map(user)));
        let stale = users.iter().flat_map(|user| [user; 3]);
        let stale = Vec::from_iter(stale.map(|user| client(&logins, host(1), user, "old")));
        sleep(HASH).await;
        assert_eq!(refused(&logins, &users, &[1]).await, 0);
        for client in stale {
            assert_eq!(client.await.expect("it ends"), Err(Denied::WrongPassword));
        }
        assert_eq!(logins.checks.counts(), (600, 0));
    });
}

#[test]
fn of_many_guesses_at_once_only_the_first_are_tried() {
    block_on_test(async {
        let (logins, user) = (logins(1), user(0));
        let guess = async |n: u8| logins.check(host(1), Some(user.clone()), &[n]).await;
        let answers = futures_util::future::join_all((0..25).map(guess)).await;
        let tried = MAX_FAILED_AHEAD as usize + 1;
        assert_eq!(answers[..tried], vec![Err(Denied::WrongPassword); tried]);
        assert_eq!(answers[tried..], [Err(Denied::Throttled); 4]);
    });
}

#[test]
fn all_passwords_of_a_user_are_tried_in_one_hash() {
    block_on_test(async {
        let (logins, mut user) = (logins(1), User::new(None, []));
        let hash = |word: &str| cheap_hash(password::digest(word.as_bytes()).as_bytes()).into();
        user.hash = Some(password::unusable(&user));
        user.set_rules(&[vec!["on".into(), hash("a"), hash("b"), hash("c")]]);
        let name = "ann".to_owned();
        let ann = Arc::new(Named { name, user });
        for (word, is_right, hashed) in [("c", true, 1), ("x", false, 2), ("a", true, 3)] {
            let answer = logins.check(None, Some(ann.clone()), word.as_bytes()).await;
            assert_eq!(
                (answer.is_ok(), logins.checks.counts().0),
                (is_right, hashed)
            );
        }
    });
}

#[test]
fn idle_lines_are_dropped() {
    block_on_test(async {
        let (logins, user) = (logins(1), user(0));
        for number in 0..3 * IDLE_LINES as u32 {
            let from = Some(number.to_be_bytes().into());
            let answer = logins.check(from, Some(user.clone()), b"site0").await;
            assert!(answer.is_ok());
        }
        assert!(lock(&logins.lines).all.len() <= IDLE_LINES);
    });
}

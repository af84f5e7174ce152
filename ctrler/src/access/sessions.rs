//! Keeps the sessions of a user whose rights are limited apart from those of others.
//!
//! Ids of sessions are easy to guess. Who names another's could read its stored replies, or use up
//! the number of its next write. So such a user sees ids only through a permutation that is keyed
//! by [`User::secret`]: a Feistel network over HMAC. An id that it makes up names no session.

use ctrler_client::users::User;
use ring::hmac;

const ROUNDS: u8 = 4;

/// The id under which `user` knows a session.
pub fn hide(user: &User, session: u64) -> u64 {
    permute(user, session, 0..ROUNDS)
}

/// The session that `user` means by this id.
pub fn reveal(user: &User, id: u64) -> u64 {
    permute(user, id, (0..ROUNDS).rev())
}

fn permute(user: &User, id: u64, rounds: impl Iterator<Item = u8>) -> u64 {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &user.secret.to_le_bytes());
    let (mut left, mut right) = ((id >> 32) as u32, id as u32);
    for round in rounds {
        let [a, b, c, d] = right.to_le_bytes();
        let tag = hmac::sign(&key, &[round, a, b, c, d]);
        let mask = tag.as_ref().first_chunk().copied().unwrap_or_default();
        (left, right) = (right, left ^ u32::from_le_bytes(mask));
    }
    u64::from(right) << 32 | u64::from(left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_user_finds_a_session() {
        let (ann, bob) = (User::new(None, []), User::new(None, []));
        for session in [0, 1, 77, u64::MAX] {
            let id = hide(&ann, session);
            assert_eq!(reveal(&ann, id), session);
            assert_ne!(reveal(&bob, id), session);
            assert_ne!(reveal(&ann, session), session);
            assert_ne!(reveal(&ann, id ^ 1), session ^ 1);
        }
    }
}

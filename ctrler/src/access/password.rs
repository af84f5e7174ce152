//! Passwords as Argon2id hashes. Both directions take about 19 MiB and some 20 ms.

use argon2::{
    Algorithm, Argon2, CustomizedPasswordHasher, Params, PasswordHash, PasswordHasher,
    PasswordVerifier,
};
use ctrler_client::users::User;
use ctrler_client::users::rules::Rules;

/// Most KiB of a hash that is taken: every server must be able to check it.
const MAX_KIB: u32 = 64 << 10;
/// Most passes of a hash that is taken.
const MAX_PASSES: u32 = 8;
const UNUSABLE: &str = "$argon2id$v=19$m=8,t=1,p=1$bm8gcGFzc3dvcmQh$";

/// Bytes from the system's generator for secrets.
pub fn random<const N: usize>() -> Result<[u8; N], String> {
    let mut bytes = [0; N];
    for part in bytes.chunks_mut(8) {
        part.copy_from_slice(&world::random::random_u64().to_le_bytes()[..part.len()]);
    }
    Ok(bytes)
}

/// The hash of a password with a new salt, as a PHC string. Blocking.
pub fn hash(password: &[u8]) -> Result<String, String> {
    let hash = Argon2::default().hash_password_with_salt(password, &random::<16>()?);
    Ok(hash.map_err(|error| error.to_string())?.to_string())
}

/// The same with the salt of another hash, so that equal passwords have equal hashes. Blocking.
pub fn hash_like(other: &str, password: &[u8]) -> Result<String, String> {
    let salt = PasswordHash::new(other)
        .ok()
        .and_then(|other| other.salt)
        .ok_or("a hash has no salt")?;
    let hash = Argon2::default().hash_password_with_salt(password, &salt);
    Ok(hash.map_err(|error| error.to_string())?.to_string())
}

/// What Redis keeps of a password, and what is hashed for a user's rules: its SHA-256 in
/// hexadecimal.
pub fn digest(password: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, password);
    digest
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// The own hash of a user whose passwords are all in its rules. No password has it, and logins last
/// as long as it does.
pub fn unusable(user: &User) -> String {
    format!("{UNUSABLE}{:032x}", user.secret)
}

/// Whether a hash is such a one.
pub fn is_unusable(hash: &str) -> bool {
    hash.starts_with(UNUSABLE)
}

/// The hashes of a user: its own, and those of its rules.
pub(crate) fn all_of(user: &User) -> impl Iterator<Item = &str> {
    user.hash
        .as_deref()
        .into_iter()
        .chain(user.rules().into_iter().flat_map(Rules::hashes))
}

/// Whether `hash` is that of `password`. Blocking.
pub fn verify(hash: &str, password: &[u8]) -> bool {
    let hash = PasswordHash::new(hash);
    hash.is_ok_and(|hash| Argon2::default().verify_password(password, &hash).is_ok())
}

/// Which of these hashes of a user is that of `password`, and how often Argon2id has run for it:
/// once for neighbours with the same salt and cost. Blocking.
pub(super) fn find(user: &User, hashes: &[String], password: &[u8]) -> (Option<String>, u64) {
    let is_own = |hash: &String| user.hash.as_ref() == Some(hash);
    let kind = |hash: &String| {
        let setting = hash.rsplit_once('$').map(|(setting, _)| setting.to_owned());
        (is_own(hash), setting, hash.len())
    };
    let (digest, mut runs) = (digest(password), 0);
    for alike in hashes.chunk_by(|a, b| kind(a) == kind(b)) {
        let input = match is_own(&alike[0]) {
            true => password,
            false => digest.as_bytes(),
        };
        runs += 1;
        let Some(made) = remake(&alike[0], input) else {
            continue;
        };
        // Outputs are compared in constant time.
        let fits = |hash: &&String| PasswordHash::new(hash).is_ok_and(|own| own.hash == made.hash);
        if let Some(hash) = alike.iter().find(fits) {
            return (Some(hash.clone()), runs);
        }
    }
    (None, runs)
}

/// The hash of a password with the salt and cost of another one.
fn remake(other: &str, password: &[u8]) -> Option<PasswordHash> {
    let other = PasswordHash::new(other).ok()?;
    let (cost, kind) = (Params::try_from(&other).ok()?, other.algorithm.as_str());
    let (hasher, salt) = (Argon2::default(), other.salt.as_ref()?);
    let made = hasher.hash_password_customized(password, salt, Some(kind), other.version, cost);
    made.ok().filter(|made| made.hash.is_some())
}

/// Checks that a text is a hash that servers can use.
pub(crate) fn check(hash: &str) -> Result<(), String> {
    let hash = PasswordHash::new(hash).ok();
    let hash = hash.filter(|hash| hash.algorithm == Algorithm::Argon2id.ident());
    let hash = hash.filter(|hash| hash.hash.is_some());
    match hash.and_then(|hash| Params::try_from(&hash).ok()) {
        Some(cost) if cost.m_cost() <= MAX_KIB && cost.t_cost() <= MAX_PASSES => Ok(()),
        _ => Err(format!(
            "expected the Argon2id hash of a password, with at most {MAX_KIB} KiB and \
             {MAX_PASSES} passes"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_salted_and_fits_its_password_only() {
        let first = hash(b"secret").expect("a hash");
        assert!(
            first.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"),
            "{first}"
        );
        assert_ne!(Ok(&first), hash(b"secret").as_ref());
        assert!(verify(&first, b"secret") && !verify(&first, b"secreT"));
        assert_eq!(check(&first), Ok(()));
        let costly = first.replace("m=19456", "m=4000000");
        for unfit in ["secret", &costly, &first.replace("argon2id", "argon2i")] {
            assert!(check(unfit).is_err(), "{unfit}");
        }
    }
}

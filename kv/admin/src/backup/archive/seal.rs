//! The envelope of every object. Pure, but for its random salt.
//!
//! ```text
//!  object    "HOLDFAST" │ format u8 │ cluster u128 │ key id u64 │ salt, 32 bytes │ content │ tag, 16 bytes
//! ```
//!
//! The tag covers all of that and the object's name, so an object fits nowhere else. Each has a key
//! of its own, which is derived from the salt; so the nonce may be zero. Without a key the key id
//! is 0, the content is plain, and the tag is a checksum.

use bytes::{Buf, BufMut};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use xxhash_rust::xxh3::Xxh3;

const MAGIC: &[u8; 8] = b"HOLDFAST";
/// The format that this build writes, and the newest that it reads.
const FORMAT: u8 = 1;
const SALT: usize = 32;
/// Bytes before the content.
const HEADER: usize = 33 + SALT;
const TAG: usize = 16;
/// Fewest bytes of a secret. It is not stretched, so it must not be a password.
const LEAST_SECRET: usize = 24;

/// The secret of an archive.
#[derive(Clone)]
pub struct Key {
    /// The text of its file, and then the other forms of that file with which release 0.5.0 may
    /// have sealed an archive.
    secrets: Vec<Secret>,
    /// The place of the one that has opened an object last. New objects are sealed with it.
    in_use: Arc<AtomicUsize>,
}

#[derive(Clone, PartialEq)]
struct Secret(Vec<u8>);

impl Key {
    /// The key in a file with these bytes. What editors and shells add does not count: an encoding
    /// with a byte order mark, the kind of line ends, and white space around lines.
    ///
    /// # Errors
    /// It is too short.
    pub fn new(file: &[u8]) -> Result<Key, String> {
        // 0.5.0 has sealed archives with these bytes, also those of a file in UTF-16.
        let bytes = file.strip_prefix(b"\xef\xbb\xbf").unwrap_or(file);
        let mut secrets = Vec::new();
        if let Ok(text) = world::text::decode(file) {
            let lines = text.split(['\r', '\n']).map(str::trim_ascii);
            let lines = Vec::from_iter(lines.filter(|line| !line.is_empty()));
            secrets.extend(["\n", "\r\n"].map(|end| Secret(lines.join(end).into_bytes())));
        }
        secrets.push(Secret(bytes.trim_ascii().to_vec()));
        secrets.dedup();
        secrets.retain(|secret| secret.0.len() >= LEAST_SECRET);
        match secrets.is_empty() {
            false => Ok(Key {
                secrets,
                in_use: Arc::default(),
            }),
            true => Err(format!(
                "expected a key of at least {LEAST_SECRET} random characters, as `openssl rand \
                 -hex 32` prints one"
            )),
        }
    }

    fn secret(&self) -> &Secret {
        &self.secrets[self.in_use.load(Relaxed)]
    }

    /// Takes the secret with this id into use. `None`: it has none.
    fn select(&self, id: u64) -> Option<&Secret> {
        let place = self.secrets.iter().position(|secret| secret.id() == id)?;
        self.in_use.store(place, Relaxed);
        Some(&self.secrets[place])
    }
}

impl Secret {
    /// Tells a wrong key from damage. It is never 0.
    fn id(&self) -> u64 {
        let signed = hmac::sign(
            &hmac::Key::new(hmac::HMAC_SHA256, &self.0),
            b"holdfast key id",
        );
        signed.as_ref().get_u64() | 1
    }

    fn cipher(&self, salt: &[u8]) -> (LessSafeKey, Nonce) {
        let secret = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let key = secret.expand(&[b"holdfast archive"], &CHACHA20_POLY1305);
        let key = UnboundKey::from(key.expect("one block is short enough"));
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12]))
    }
}

/// Why an object is not opened.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unopened {
    /// It is intact for all that is known, and not for this reader.
    Other(String),
    Damaged(&'static str),
}

/// Seals and opens the objects of one cluster.
#[derive(Clone)]
pub(super) struct Seal {
    pub(super) cluster: u128,
    pub(super) key: Option<Key>,
}

/// The cluster that an object names.
pub(super) fn cluster_of(object: &[u8]) -> Result<u128, Unopened> {
    match object.strip_prefix(MAGIC) {
        Some([format, ..]) if *format > FORMAT => Err(Unopened::Other(format!(
            "has format {format}, and this build reads up to {FORMAT}: expected the kvctl that \
             wrote it, or a newer one"
        ))),
        Some([_, rest @ ..]) if object.len() >= HEADER + TAG => Ok((&rest[..]).get_u128()),
        _ => Err(Unopened::Damaged("it is no object of an archive")),
    }
}

fn checksum(covered: &[u8], content: &[u8]) -> [u8; TAG] {
    let mut hasher = Xxh3::new();
    hasher.update(covered);
    hasher.update(content);
    hasher.digest128().to_be_bytes()
}

impl Seal {
    pub(super) fn close(&self, name: &str, content: &[u8]) -> Vec<u8> {
        let mut object = Vec::with_capacity(HEADER + content.len() + TAG);
        object.put_slice(MAGIC);
        object.put_u8(FORMAT);
        object.put_u128(self.cluster);
        let secret = self.key.as_ref().map(Key::secret);
        object.put_u64(secret.map_or(0, Secret::id));
        (0..SALT / 8).for_each(|_| object.put_u64(world::random::random_u64()));
        let covered = [&object, name.as_bytes()].concat();
        object.put_slice(content);
        let Some(key) = secret else {
            object.put_slice(&checksum(&covered, content));
            return object;
        };
        let (cipher, nonce) = key.cipher(&object[HEADER - SALT..HEADER]);
        let tag =
            cipher.seal_in_place_separate_tag(nonce, Aad::from(covered), &mut object[HEADER..]);
        object.put_slice(tag.expect("an object is short enough").as_ref());
        object
    }

    pub(super) fn open(&self, name: &str, object: &[u8]) -> Result<Vec<u8>, Unopened> {
        let cluster = cluster_of(object)?;
        let (header, rest) = object.split_at(HEADER);
        let other = |what: &str| Err(Unopened::Other(what.to_owned()));
        let id = (&header[25..]).get_u64();
        let secret = self.key.as_ref().and_then(|key| key.select(id));
        match (id, &self.key) {
            _ if cluster != self.cluster => {
                return other(&format!(
                    "is of the cluster {cluster:032x}, not of {:032x}: each cluster needs an \
                     archive of its own",
                    self.cluster
                ));
            }
            (1.., None) => return other("is encrypted: expected its key in --key-file"),
            // Otherwise whoever may write to the store could replace the whole archive.
            (0, Some(_)) => return other("is not encrypted: expected --plain, and no key"),
            (_, Some(_)) if secret.is_none() => return other("is encrypted with another key"),
            _ => {}
        }
        let (covered, mut content) = ([header, name.as_bytes()].concat(), rest.to_vec());
        let len = rest.len() - TAG;
        let is_intact = match secret {
            None => rest[len..] == checksum(&covered, &rest[..len]),
            Some(key) => {
                let (cipher, nonce) = key.cipher(&header[HEADER - SALT..]);
                let opened = cipher.open_in_place(nonce, Aad::from(covered), &mut content);
                opened.is_ok()
            }
        };
        content.truncate(len);
        let changed = "it was changed, or written under another name";
        is_intact
            .then_some(content)
            .ok_or(Unopened::Damaged(changed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seal(cluster: u128, key: Option<u8>) -> Seal {
        let key = key.map(|byte| Key::new(&[byte; 32]).unwrap());
        Seal { cluster, key }
    }

    #[test]
    fn an_object_opens_only_unchanged_under_its_name_and_key() {
        for key in [None, Some(b'a')] {
            let (own, content) = (seal(1, key), b"a secret");
            let object = own.close("cuts/1", content);
            assert_eq!(own.open("cuts/1", &object).unwrap(), content);
            assert_eq!(object.windows(8).any(|at| at == content), key.is_none());
            assert!(matches!(
                own.open("cuts/2", &object),
                Err(Unopened::Damaged(_))
            ));
            for other in [
                seal(2, key),
                seal(1, Some(b'b')),
                seal(1, key.xor(Some(b'a'))),
            ] {
                assert!(matches!(
                    other.open("cuts/1", &object),
                    Err(Unopened::Other(_))
                ));
            }
            for at in 0..object.len() {
                let mut changed = object.clone();
                changed[at] ^= 1;
                assert!(own.open("cuts/1", &changed).is_err(), "byte {at}");
                assert!(own.open("cuts/1", &object[..at]).is_err(), "{at} bytes");
            }
        }
    }

    #[test]
    fn a_file_in_utf_16_is_its_text_and_opens_what_its_bytes_have_sealed() {
        let text = "0123456789abcdef01234567";
        let marked = format!("\u{feff}{text}\r\n");
        let file = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        let with = |key| Seal {
            cluster: 1,
            key: Some(key),
        };
        let (own, of_text) = (with(Key::new(&file).unwrap()), Key::new(text.as_bytes()));
        assert!(
            with(of_text.unwrap())
                .open("a", &own.close("a", b""))
                .is_ok()
        );
        let of_bytes = with(Key {
            secrets: vec![Secret(file)],
            in_use: Arc::default(),
        });
        assert!(own.open("a", &of_bytes.close("a", b"")).is_ok());
        assert!(of_bytes.open("b", &own.close("b", b"")).is_ok());
    }

    #[test]
    fn a_key_of_several_lines_opens_its_archive_with_any_line_ends() {
        let file = |end: &str| format!("0123456789abcdef{end}fedcba9876543210{end}");
        let with = |key| Seal {
            cluster: 1,
            key: Some(key),
        };
        let of_file = |end| with(Key::new(file(end).as_bytes()).unwrap());
        let as_in_0_5 = |end| {
            with(Key {
                secrets: vec![Secret(file(end).trim_ascii().into())],
                in_use: Arc::default(),
            })
        };
        let opens = |sealer: Seal, end| of_file(end).open("a", &sealer.close("a", b"")).is_ok();
        for end in ["\n", "\r\n", "\r", " \n\n"] {
            assert!(
                opens(of_file(end), "\n") && opens(as_in_0_5(end), end),
                "{end:?}"
            );
            assert!(
                opens(as_in_0_5("\n"), end) && opens(as_in_0_5("\r\n"), end),
                "{end:?}"
            );
        }
    }

    #[test]
    fn an_editor_does_not_change_a_key() {
        let id = |text: &str| Key::new(text.as_bytes()).map(|key| key.secret().id());
        let text = "0123456789abcdef01234567";
        assert_eq!(id(&format!("\u{feff}{text} \r\n")), Ok(id(text).unwrap()));
        assert!(id(&text[1..]).is_err());
    }
}

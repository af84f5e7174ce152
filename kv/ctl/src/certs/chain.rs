//! The certificates in `ca.crt`. It has several if the authority is an intermediate one, or while
//! one authority replaces another.

use rcgen::KeyPair;

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// What an authority needs of `ca.crt`.
pub(super) struct Chain {
    /// The certificate of the authority's key, in PEM format.
    pub(super) own: String,
    /// The certificates from that one up to a root, without the root, in PEM format. They follow
    /// each certificate that it signs, so that a peer needs to trust only the root.
    pub(super) intermediates: String,
    /// The earliest end of these and of the root, in seconds since 1970.
    pub(super) ends: i64,
}

struct Entry {
    pem: String,
    subject: Vec<u8>,
    issuer: Vec<u8>,
    key: Vec<u8>,
    ends: i64,
}

impl Chain {
    /// Finds the chain of `key` in the text of `ca.crt`, whatever the order there.
    pub(super) fn of(text: &str, key: &KeyPair) -> Result<Chain, &'static str> {
        let mut entries = Vec::from_iter(text.split_inclusive(END).filter_map(entry));
        if entries.is_empty() {
            return Err("expected a certificate in PEM format");
        }
        // Of several certificates for one key or name, the one that lasts longest counts.
        entries.sort_by_key(|entry| entry.ends);
        let own = (entries.iter()).rposition(|entry| entry.key == key.public_key_raw());
        let mut link = entries.remove(own.ok_or("no certificate here is that of ca.key")?);
        let mut chain = Chain {
            own: link.pem.clone(),
            intermediates: String::new(),
            ends: link.ends,
        };
        while link.issuer != link.subject {
            chain.intermediates.push_str(&link.pem);
            let above = (entries.iter()).rposition(|entry| entry.subject == link.issuer);
            let Some(above) = above else { break };
            link = entries.remove(above);
            chain.ends = chain.ends.min(link.ends);
        }
        Ok(chain)
    }
}

/// The certificate with which `text` ends.
fn entry(text: &str) -> Option<Entry> {
    let pem = format!("{}\n", &text[text.rfind(BEGIN)?..]);
    let (_, block) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    let parsed = block.parse_x509().ok()?;
    Some(Entry {
        subject: parsed.subject().as_raw().to_vec(),
        issuer: parsed.issuer().as_raw().to_vec(),
        key: parsed.public_key().subject_public_key.data.to_vec(),
        ends: parsed.validity().not_after.timestamp(),
        pem,
    })
}

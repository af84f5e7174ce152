//! Certificates from an intermediate authority: how they are issued, and when they end.

use crate::machine::{TempDir, turn};
use crate::program::{KVCTL, bare, say};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use std::fs;
use world::net::tls::{Files, Mode, Tls};

/// An authority that ends at the beginning of a year.
struct Authority {
    certificate: String,
    key: String,
    ends: i64,
}

impl Authority {
    fn new(name: &str, year: i32, above: Option<&Authority>) -> Authority {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(year, 1, 1);
        let key = KeyPair::generate().expect("a key");
        let signed = match above {
            None => params.self_signed(&key),
            Some(above) => {
                let signer = KeyPair::from_pem(&above.key).expect("a key");
                let issuer = Issuer::from_ca_cert_pem(&above.certificate, signer);
                params.signed_by(&key, &issuer.expect("an issuer"))
            }
        };
        Authority {
            certificate: signed.expect("a certificate").pem(),
            key: key.serialize_pem(),
            ends: params.not_after.unix_timestamp(),
        }
    }
}

fn pem(all: &[&Authority]) -> String {
    all.iter().map(|one| one.certificate.as_str()).collect()
}

#[test]
fn a_chain_ends_with_the_first_certificate_that_it_needs() {
    let _turn = turn();
    let dir = TempDir::new();
    let path = |name: &str| dir.path().join(name);
    let root = Authority::new("root", 2110, None);
    let middle = Authority::new("middle", 2090, Some(&root));
    let issuing = Authority::new("issuing", 2100, Some(&middle));
    // A root of the same name with another key, and a certificate that no path needs.
    let successor = Authority::new("root", 2120, None);
    let stray = Authority::new("stray", 2080, Some(&root));

    fs::write(path("ca.crt"), pem(&[&root, &issuing, &middle])).expect("a file");
    fs::write(path("ca.key"), &issuing.key).expect("a file");
    let mut issue = bare(KVCTL);
    issue.args(["certs", "issue", "one", "--host=db", "--days=36500"]);
    issue.arg("--dir").arg(dir.path());
    say(issue, b"").fails(0, "warning: the authority ends");
    let issued = fs::read_to_string(path("one.crt")).expect("a certificate");
    let own = issued.strip_suffix(&pem(&[&issuing, &middle]));
    let own = own.expect("the intermediate certificates follow");

    fs::write(path("trusted"), pem(&[&successor, &root])).expect("a file");
    let load = |chain: String| {
        fs::write(path("chain"), chain).expect("a file");
        let files = Files {
            authority: path("trusted"),
            own: Some((path("chain"), path("one.key"))),
        };
        Tls::load(files, Mode::Require)
    };
    for rest in [
        pem(&[&issuing, &middle]),
        pem(&[&root, &stray, &middle, &issuing]),
    ] {
        let tls = load(format!("{own}{rest}")).expect("valid files");
        assert_eq!(tls.check_server(1, "db:1"), Ok(()));
        assert_eq!(tls.chain_ends(), Some(middle.ends));
        assert_eq!(tls.authority_ends(), root.ends);
    }
    let reversed = load(format!("{}{own}", pem(&[&middle, &issuing])));
    assert!(reversed.is_err_and(|why| why.contains("must begin with")));
}

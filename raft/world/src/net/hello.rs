//! The first frame of each end of a connection: who the sender is and which protocol it speaks.

use super::credentials::{Credentials, Login, Origin};
use super::frame::FrameError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A lowest and a highest protocol version, as a [`Hello`] carries them.
pub type ProtocolRange = (u16, u16);

/// Lowest and highest protocol version that this build speaks. A connection uses the highest
/// version that both ends speak ([`common_protocol`]).
/// Release 0.4.0 was the first to speak version 4.
pub const PROTOCOL: ProtocolRange = (4, 4);

/// How every release begins the refusal of a peer whose protocol it does not speak.
const NO_PROTOCOL: &str = "no common protocol version";

/// What to do about a program that is too old for its peer.
pub const TOO_OLD: &str = "replace the older program; a cluster that is older than the previous \
                           release is upgraded by stopping all its servers, copying their \
                           directories, and starting the new programs";

/// Longest body of a hello or a refusal, in bytes. An unknown peer cannot make this end buffer
/// more.
pub const MAX_HELLO: usize = 4096;

/// Most earlier starts that a hello lists ([`Hello::before`]).
pub const STARTS: usize = 32;

/// The [`Hello::nonce`] of [`Hello::operator`] and of [`Hello::server`]. Builds that do not know
/// them see a client.
pub(super) const OPERATOR: u64 = u64::from_le_bytes(*b"operator");
/// See [`OPERATOR`].
pub(super) const SERVER: u64 = u64::from_le_bytes(*b"a server");

/// Who is at one end of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Lowest and highest protocol version that the sender speaks.
    pub protocol: ProtocolRange,
    /// The sender's cluster. `None` when the sender does not know it yet; that matches any cluster.
    pub cluster: Option<u128>,
    /// The sender's replica group (0: the controllers); `None` for a client.
    pub group: Option<u64>,
    /// The sender's node id within its group; 0 for a client.
    pub node: u64,
    /// The id of the sender's disk; 0 for a client.
    pub disk: u128,
    /// How many times a server was started on the sender's disk.
    pub boot: u64,
    /// A random number drawn at the latest start. Together with `boot` it reveals a disk that was
    /// copied or restored from an older image. A client has no disk, and says here for whom it
    /// works: see [`Hello::operator`] and [`Hello::server`].
    pub nonce: u64,
    /// The group and node that the sender expects at the other end; `None`: any.
    pub to: Option<(u64, u64)>,
    /// The random numbers of the disk's earlier starts, newest first, at most [`STARTS`]. A peer
    /// that met an earlier start can check that it belongs to this disk's history.
    pub before: Vec<u64>,
    /// Highest feature level that the sender can read in its log and state. 1 when the sender is
    /// too old to say.
    #[serde(skip)]
    pub level: u32,
    /// Where members of the sender's group and its clients reach it, "host:port"; empty for a
    /// client. A member that lags may not know the address of a later leader.
    #[serde(skip)]
    pub address: String,
    /// The era of the sender's group, which rises when the group continues without a majority. A
    /// member of an earlier era may have data that the others lack, and is refused.
    #[serde(skip)]
    pub era: u64,
    /// No member of the sender's group ever had this number or a higher one. 0 if its members never
    /// changed. So a later member that is not known yet differs from a server with wrong flags.
    #[serde(skip)]
    pub next: u64,
    /// The sender's own log names [`Hello::address`] for it. So a member that has moved differs
    /// from a copy of its directory that somebody has started elsewhere.
    #[serde(skip)]
    pub registered: bool,
    /// The first release began the log of the sender's group.
    #[serde(skip)]
    pub first_release: bool,
    /// What the sender has to show. Only the login is sent.
    #[serde(skip)]
    pub credentials: Credentials,
    /// What the server that has received the hello knows of its sender.
    #[serde(skip)]
    pub origin: Origin,
}

/// The encoded form of a hello. Every build, however old, must be able to read it, if only to
/// refuse the peer. So this variant and its fields never change. Later fields follow it
/// ([`Added`]).
#[derive(Serialize, Deserialize)]
enum Wire {
    V1(Hello),
}

/// Fields that follow the original hello, in the order in which they were introduced. Old readers
/// ignore them. When an old sender leaves them out, they have the values of [`Added::default`].
struct Added {
    level: u32,
    address: String,
    era: u64,
    next: u64,
    registered: bool,
    first_release: bool,
    login: Login,
}

impl Default for Added {
    fn default() -> Added {
        Added {
            level: 1,
            address: String::new(),
            era: 0,
            next: 0,
            registered: false,
            first_release: false,
            login: Login::Nobody,
        }
    }
}

impl Added {
    /// Reads as many fields as `bytes` contains.
    fn read(bytes: &[u8]) -> Result<Added, crate::codec::Undecodable> {
        let mut added = Added::default();
        if bytes.is_empty() {
            return Ok(added);
        }
        let mut rest;
        (added.level, rest) = postcard::take_from_bytes(bytes)?;
        if rest.is_empty() {
            return Ok(added);
        }
        ((added.address, added.era, added.next), rest) = postcard::take_from_bytes(rest)?;
        if !rest.is_empty() {
            (added.registered, rest) = postcard::take_from_bytes(rest)?;
        }
        if !rest.is_empty() {
            (added.first_release, rest) = postcard::take_from_bytes(rest)?;
        }
        if !rest.is_empty() {
            (added.login, _) = postcard::take_from_bytes(rest)?;
        }
        Ok(added)
    }
}

impl Hello {
    /// The hello of a client that does not know the cluster's id yet.
    pub fn client() -> Hello {
        Hello {
            protocol: PROTOCOL,
            cluster: None,
            group: None,
            node: 0,
            disk: 0,
            boot: 0,
            nonce: 0,
            to: None,
            before: Vec::new(),
            level: 1,
            address: String::new(),
            era: 0,
            next: 0,
            registered: false,
            first_release: false,
            credentials: Credentials::default(),
            origin: Origin::default(),
        }
    }

    /// The same for an operator's tool or a health check, which get in when clients have taken all
    /// their places.
    pub fn operator() -> Hello {
        Hello {
            nonce: OPERATOR,
            ..Hello::client()
        }
    }

    /// The same for a server that acts as a client of another.
    pub fn server() -> Hello {
        Hello {
            nonce: SERVER,
            ..Hello::client()
        }
    }

    /// Whether the sender acts for the servers of the cluster. On a connection with TLS, a server
    /// takes such a hello only with a certificate that goes as far.
    pub fn is_server(&self) -> bool {
        self.group.is_some() || self.nonce == SERVER || self.credentials.login == Login::Server
    }

    /// The body of a hello frame.
    pub fn to_bytes(&self) -> Bytes {
        // Encoding into memory fails only for types that postcard cannot express.
        let first = postcard::to_vec(&Wire::V1(self.clone())).expect("a hello is plain data");
        let added = (
            self.level,
            &self.address,
            self.era,
            self.next,
            self.registered,
            self.first_release,
        );
        let bytes = postcard::serialize_with_flavor(&added, first)
            .expect("numbers and a text are plain data");
        Bytes::from(match &self.credentials.login {
            Login::Nobody => bytes,
            login => postcard::serialize_with_flavor(login, bytes).expect("a login is plain data"),
        })
    }

    /// Reads the body of a hello frame.
    pub fn from_bytes(body: &[u8]) -> Result<Hello, FrameError> {
        let error = FrameError::Hello {
            length: body.len(),
            limit: MAX_HELLO,
        };
        match postcard::take_from_bytes::<Wire>(body) {
            Ok((Wire::V1(hello), rest)) => match Added::read(rest) {
                Ok(Added {
                    level,
                    address,
                    era,
                    next,
                    registered,
                    first_release,
                    login,
                }) => Ok(Hello {
                    level,
                    address,
                    era,
                    next,
                    registered,
                    first_release,
                    credentials: Credentials { tls: None, login },
                    ..hello
                }),
                Err(_) => Err(error),
            },
            Err(_) => Err(error),
        }
    }
}

/// The highest protocol version in both ranges. Without one, a refusal that names both ranges.
pub fn common_protocol(ours: ProtocolRange, theirs: ProtocolRange) -> Result<u16, String> {
    let highest = ours.1.min(theirs.1);
    if highest >= ours.0.max(theirs.0) {
        return Ok(highest);
    }
    Err(format!(
        "{NO_PROTOCOL}: this end speaks {} to {}, the other end {} to {}; {TOO_OLD}",
        ours.0, ours.1, theirs.0, theirs.1
    ))
}

/// The reason of a server's refusal. A server that is too old for this program names no remedy.
pub(super) fn refusal(body: &[u8]) -> String {
    let reason = String::from_utf8_lossy(body);
    match reason.starts_with(NO_PROTOCOL) && !reason.contains(TOO_OLD) {
        true => format!("its release is too old for this program: {TOO_OLD}"),
        false => reason.into_owned(),
    }
}

#[test]
fn the_refusal_of_a_server_that_is_too_old_names_the_way() {
    let of_0_3_0 = b"no common protocol version: this end speaks 1 to 3, the other end 4 to 4";
    assert!(refusal(of_0_3_0).ends_with(TOO_OLD));
    let of_this_release = common_protocol(PROTOCOL, (5, 5)).unwrap_err();
    assert_eq!(refusal(of_this_release.as_bytes()), of_this_release);
}

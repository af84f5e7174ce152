//! Basic authentication, by the same rules as on the other ports.

use super::routes::{Response, TEXT, respond};
use crate::subject::{Seen, Subject};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ctrler::access::{Caller, Denied, Rights};
use hyper::StatusCode;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use std::net::IpAddr;
use world::net::trust::needs_credentials;

/// Probes need no login.
const OPEN: [&str; 2] = ["/livez", "/readyz"];

/// The rights of a request's sender, if that may see the state of the cluster. Every user may.
pub(super) async fn admit(
    subject: &Subject,
    request: &Parts,
    from: IpAddr,
) -> Result<Rights, Denied> {
    match OPEN.contains(&request.uri.path()) {
        true => Ok(Rights::none()),
        false => check(subject, request, from).await,
    }
}

pub(super) fn refusal(subject: &Subject, denied: &Denied) -> Response {
    // A spare of the controllers never learns the users.
    if matches!(subject.seen, Seen::Controller(_)) && subject.group().is_none() {
        let text = "the server is a spare: any member of a group has this page\n";
        return respond(StatusCode::SERVICE_UNAVAILABLE, TEXT, text);
    }
    let status = match denied {
        Denied::NotYet | Denied::Unchecked => StatusCode::SERVICE_UNAVAILABLE,
        Denied::Throttled => StatusCode::TOO_MANY_REQUESTS,
        Denied::NoLogin | Denied::Protected | Denied::LoggedOut | Denied::WrongPassword => {
            StatusCode::UNAUTHORIZED
        }
    };
    let mut refusal = respond(status, TEXT, format!("{denied}\n"));
    let challenge = HeaderValue::from_static("Basic realm=\"Holdfast\", charset=\"UTF-8\"");
    if status == StatusCode::UNAUTHORIZED {
        let headers = refusal.headers_mut();
        headers.insert(header::WWW_AUTHENTICATE, challenge);
    }
    refusal
}

async fn check(subject: &Subject, request: &Parts, from: IpAddr) -> Result<Rights, Denied> {
    let guard = match &subject.seen {
        Seen::Member(watch) => watch.get().map(|server| server.guard.clone()),
        Seen::Controller(watch) => watch.get().map(|server| server.guard.clone()),
    };
    let rights = match (guard, login(request)) {
        (None, _) => Err(Denied::NotYet),
        (Some(guard), None) => guard.rights_from(Caller::Anonymous, from),
        (Some(guard), Some((name, password))) => {
            let ticket = guard.log_in(Some(from), &name, &password).await?;
            guard.rights_from(Caller::User(&name, ticket), from)
        }
    };
    match rights {
        // A server that does not know the users yet shows only its own figures, which say why.
        Err(Denied::NotYet) if request.uri.path() == "/metrics" && !needs_credentials(from) => {
            Ok(Rights::none())
        }
        rights => rights,
    }
}

/// The name and the password in a request.
fn login(request: &Parts) -> Option<(String, Vec<u8>)> {
    let header = request.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, text) = header.split_once(' ')?;
    let text = scheme.eq_ignore_ascii_case("basic").then_some(text)?;
    let both = BASE64_STANDARD.decode(text.trim()).ok()?;
    let colon = both.iter().position(|byte| *byte == b':')?;
    let name = String::from_utf8_lossy(&both[..colon]).into_owned();
    Some((name, both[colon + 1..].to_vec()))
}

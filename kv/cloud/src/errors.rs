//! Which errors of a cloud can pass. The library has the status and the code of a response only in
//! the text of its error.

use kv_admin::backup::BackupError;
use object_store::Error;

/// The codes of S3 with which the status 400 can pass.
const PASSING: [&str; 4] = [
    "RequestTimeout",
    "IncompleteBody",
    "BadDigest",
    "QuotaExceeded",
];
/// The codes that say that credentials are wrong or have expired. Any other 403 may come from a
/// wrong clock, or from rights that are being changed.
const CREDENTIALS: [&str; 7] = [
    "ExpiredToken",
    "TokenRefreshRequired",
    "InvalidToken",
    "InvalidAccessKeyId",
    "SignatureDoesNotMatch",
    "AuthenticationFailed",
    "invalid_grant",
];
/// How the library reports the status 301 of S3, which names no other place.
const REDIRECT: &str = "redirect without LOCATION";

/// The error of a call to the bucket at `url`.
pub fn of(url: &str, error: &Error) -> BackupError {
    let mut why = format!("{url}: {error}");
    // Such as "connection refused".
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |e| e.source());
    let cause = causes.last().map(ToString::to_string);
    if let Some(cause) = cause.filter(|cause| !why.contains(cause)) {
        why = format!("{why}: {cause}");
    }
    let why = kv_admin::table::shown_bytes(why.replace('\n', " ").as_bytes());
    let has_status = |status: u16| why.contains(&format!("status code: {status} "));
    let has_any = |codes: &[&str]| codes.iter().any(|code| why.contains(code));
    match error {
        Error::NotImplemented { .. } | Error::NotSupported { .. } => BackupError::Unusable(why),
        _ if has_status(501) => BackupError::Unusable(format!(
            "{why}. Expected a store that can put an object only if it is absent, and can get, \
             list and delete"
        )),
        _ if has_status(301) || has_any(&[REDIRECT]) => {
            BackupError::Unusable(format!("{why}. Expected the bucket's region in AWS_REGION"))
        }
        Error::NotFound { .. } => BackupError::Refused(why),
        _ if has_status(401) || has_any(&CREDENTIALS) => BackupError::Denied(why),
        _ if has_any(&["NoSuchBucket"])
            || has_status(405)
            || has_status(400) && !has_any(&PASSING) =>
        {
            BackupError::Refused(why)
        }
        _ => BackupError::Unavailable(why),
    }
}

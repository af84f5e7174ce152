//! The way to a Redis that is followed: its addresses, its login and TLS.

use crate::Failure;
use crate::args::follow::Followed;
use crate::data::usage;
use crate::import::redis::{Login, first_line, read};
use kv_admin::follow::{self, Source};
use std::sync::Arc;
use std::time::Duration;

/// `timeout`: of one request to it.
pub(super) fn source(args: &Followed, timeout: Duration) -> Result<Source, Failure> {
    let mut first = Login::new(&args.redis[0], &args.access, timeout)?;
    first.sentinel_password_file = args.sentinel_password_file.clone();
    let mut addresses = Vec::new();
    for url in &args.redis {
        let login = Login::new(url, &args.access, timeout)?;
        if login.database.is_some_and(|number| number != 0) {
            return Err(usage(
                "a copier copies all databases: expected a URL without one",
            ));
        } else if login.tls.is_some() != first.tls.is_some() {
            return Err(usage("expected rediss:// in all URLs, or in none"));
        }
        addresses.push(login.address);
    }
    let pair = |pair: &[String]| (pair[0].clone().into(), pair[1].clone().into());
    let sentinel_password = args
        .sentinel_password_file
        .as_deref()
        .map(read)
        .transpose()?;
    let (user, password) = (first.user.clone(), first.password.clone());
    Ok(Source {
        dial: Arc::new(first),
        renamed: follow::Renamed(args.rename_command.chunks(2).map(pair).collect()),
        addresses,
        login: follow::Login {
            user,
            password,
            sentinel_password: sentinel_password.as_deref().map(first_line),
        },
        master_name: args.master_name.clone(),
        timeout,
    })
}

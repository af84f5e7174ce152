//! The user who has logged in on a connection. A connection keeps only the login, and looks the
//! rights up for each request or burst, so that changes of a user apply to open connections.

use ctrler::access::{Caller, Denied, Guard, Rights};
use std::net::IpAddr;

/// A user whose password was right. The ticket stands for that password, so the login ends when it
/// changes. It is unrelated to a transaction's ticket.
#[derive(Clone)]
pub(super) struct Login {
    pub(super) name: String,
    pub(super) ticket: Option<u128>,
}

/// What a connection with this login may do now.
pub(super) fn rights_of(
    guard: &Guard,
    login: Option<&Login>,
    from: IpAddr,
) -> Result<Rights, Denied> {
    let caller = login.map_or(Caller::Anonymous, |login| {
        Caller::User(&login.name, login.ticket)
    });
    guard.rights_from(caller, from)
}

//! The row of the setting for [leases](crate::leases).

use crate::history::{damaged, decode_row, encode_row};
use bytes::Bytes;
use ctrler_client::leases::Leases;
use raft::store::{Rows, StoreError};

pub(super) const QUERY: &[u8] = b"\xffleases";
const ROW: &[u8] = b"e";

/// The query for the setting. The reply is a [`Leases`].
pub(crate) fn leases_query() -> Bytes {
    Bytes::from_static(QUERY)
}

pub(super) fn get(rows: &Rows) -> Result<Leases, StoreError> {
    match rows.get(ROW)? {
        Some(row) => decode_row(&row).ok_or_else(|| damaged("leases", 0, "does not decode")),
        None => Ok(Leases::default()),
    }
}

/// Takes only the next version, so a request that comes late undoes no later one. A repetition has
/// no effect.
pub(super) fn set(rows: &mut Rows, new: Leases) -> Result<Result<bool, String>, StoreError> {
    let old = get(rows)?;
    if new.version.checked_sub(1) == Some(old.version) {
        rows.put(ROW, &encode_row(&new))?;
    } else if new != old {
        let why = "somebody else has set the leases meanwhile: see `kvctl leases status`";
        return Ok(Err(why.into()));
    }
    Ok(Ok(true))
}

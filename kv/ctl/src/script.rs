//! A transaction of `txn`: its conditions, and what it does if they hold or not.

use bytes::Bytes;

/// A transaction as it was read.
#[derive(Clone, Debug, Default)]
pub struct Script {
    pub(crate) conditions: Vec<(Bytes, Condition)>,
    pub(crate) then: Vec<Action>,
    pub(crate) otherwise: Option<Vec<Action>>,
}

#[derive(Clone, Debug)]
pub(crate) enum Condition {
    /// `None`: the key is absent.
    Is(Option<Bytes>),
    IsNot(Option<Bytes>),
    Version(u64),
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Put(Bytes, Bytes),
    Delete(Bytes),
    Get(Bytes),
}

//! Carries the values of a [`TypedMachine`] through the queues of a replica, which know no type of
//! machine.
//!
//! The caller owns a slot, and the queues refer to it weakly: a caller that gives up frees its
//! query at once. The apply task fills the slot, and then sends the caller an empty reply.

use crate::footprint::Unapplied;
use crate::machine::{LogPosition, TypedMachine};
use crate::replica::flow::reply_budget::{Charge, ReplyBudget};
use crate::store::{Rows, StoreError};
use std::any::Any;
use std::sync::Mutex;
use world::sync::lock;

const OWN_MACHINE: &str = "a handle has the type of its replica's machine";

/// A [`ReplySlot`] of any machine.
pub(crate) trait TypedCommand: Send + Sync {
    /// Applies the command, and keeps the reply.
    fn apply(
        &self,
        machine: &mut dyn Any,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<(), StoreError>;
}

/// A [`QuerySlot`] of any machine.
pub(crate) trait TypedQuery: Send + Sync {
    fn least_answer(&self, machine: &dyn Any, rows: &Rows) -> Result<usize, StoreError>;

    /// Answers the query, and keeps the answer with its charge against `budget`.
    fn read(
        &self,
        machine: &dyn Any,
        rows: &Rows,
        time_ms: u64,
        budget: &ReplyBudget,
    ) -> Result<(), StoreError>;

    /// Like [`TypedQuery::read`] for an early read. Returns whether there is an answer.
    fn read_early(
        &self,
        machine: &dyn Any,
        rows: &Rows,
        time_ms: u64,
        unapplied: Unapplied<'_>,
        budget: &ReplyBudget,
    ) -> Result<bool, StoreError>;
}

/// The place for the reply to a command.
pub(crate) struct ReplySlot<M: TypedMachine>(Mutex<Option<M::Reply>>);

impl<M: TypedMachine> ReplySlot<M> {
    pub(crate) fn new() -> ReplySlot<M> {
        ReplySlot(Mutex::new(None))
    }

    pub(crate) fn take(&self) -> Option<M::Reply> {
        lock(&self.0).take()
    }
}

impl<M: TypedMachine> TypedCommand for ReplySlot<M> {
    fn apply(
        &self,
        machine: &mut dyn Any,
        rows: &mut Rows,
        at: LogPosition,
        command: &[u8],
    ) -> Result<(), StoreError> {
        let machine: &mut M = machine.downcast_mut().expect(OWN_MACHINE);
        let reply = machine.apply_typed(rows, at, command)?;
        *lock(&self.0) = Some(reply);
        Ok(())
    }
}

/// A query, and the place for its answer.
pub(crate) struct QuerySlot<M: TypedMachine> {
    query: M::Query,
    answer: Mutex<Option<(M::Answer, Charge)>>,
}

impl<M: TypedMachine> QuerySlot<M> {
    pub(crate) fn new(query: M::Query) -> QuerySlot<M> {
        let answer = Mutex::new(None);
        QuerySlot { query, answer }
    }

    pub(crate) fn take(&self) -> Option<(M::Answer, Charge)> {
        lock(&self.answer).take()
    }

    fn keep(&self, answer: M::Answer, budget: &ReplyBudget) {
        let charge = budget.charge(M::answer_bytes(&answer));
        *lock(&self.answer) = Some((answer, charge));
    }
}

impl<M: TypedMachine> TypedQuery for QuerySlot<M> {
    fn least_answer(&self, machine: &dyn Any, rows: &Rows) -> Result<usize, StoreError> {
        let machine: &M = machine.downcast_ref().expect(OWN_MACHINE);
        machine.least_answer_typed(rows, &self.query)
    }

    fn read(
        &self,
        machine: &dyn Any,
        rows: &Rows,
        time_ms: u64,
        budget: &ReplyBudget,
    ) -> Result<(), StoreError> {
        let machine: &M = machine.downcast_ref().expect(OWN_MACHINE);
        self.keep(machine.read_typed(rows, time_ms, &self.query)?, budget);
        Ok(())
    }

    fn read_early(
        &self,
        machine: &dyn Any,
        rows: &Rows,
        time_ms: u64,
        unapplied: Unapplied<'_>,
        budget: &ReplyBudget,
    ) -> Result<bool, StoreError> {
        let machine: &M = machine.downcast_ref().expect(OWN_MACHINE);
        let answer = machine.read_early(rows, time_ms, &self.query, unapplied)?;
        Ok(answer.map(|answer| self.keep(answer, budget)).is_some())
    }
}

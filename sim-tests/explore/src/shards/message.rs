//! What is in flight: questions between groups, commands that a mover proposed or an answer led to,
//! and reports to the controllers. Every message, and every set of messages, is stored once.

use super::group::{Fixed, OrderId};
use ctrler_client::config::ConfigNum;
use kv_machine::wire::moves::MoveCall;
use std::collections::HashMap;
use std::rc::Rc;

/// The number of a message.
pub type MsgId = u16;
/// The number of a set of messages.
pub type NetId = u32;

/// A message in flight.
#[derive(Clone, Debug)]
pub enum Msg {
    /// A question to the group `to.group`. The model derives the commands that the answer leads to.
    MoveCall(MoveCall),
    /// A command for a group's log.
    Order {
        /// Place of the group.
        group: usize,
        /// Number of the command.
        order: OrderId,
    },
    /// A report to the controllers.
    Report {
        /// Place of the group.
        group: usize,
        /// All migrations through this configuration are complete.
        through: u8,
        /// The group holds a shard.
        holds: bool,
    },
}

/// What a group sends in one state.
pub struct Duties {
    /// Its messages.
    pub messages: Rc<[MsgId]>,
    /// Its report to the controllers: the configuration that it has settled, and whether it holds a
    /// shard.
    pub report: Option<(u8, bool)>,
    /// By group and configuration: the releases that are allowed once the record of that group says
    /// that it has settled the configuration.
    pub by_record: Vec<(usize, ConfigNum, Rc<[MsgId]>)>,
}

/// All messages and sets seen.
#[derive(Default)]
pub struct Messages {
    messages: Vec<Msg>,
    ids: HashMap<Vec<u8>, MsgId, Fixed>,
    nets: Vec<Rc<[MsgId]>>,
    net_ids: HashMap<Rc<[MsgId]>, NetId, Fixed>,
}

impl Messages {
    /// Only the empty set, which has the number 0.
    pub fn new() -> Messages {
        let mut messages = Messages::default();
        messages.set(Vec::new());
        messages
    }

    pub fn id(&mut self, msg: Msg) -> Result<MsgId, String> {
        let key = match &msg {
            Msg::MoveCall(ask) => [&[0], &ask.to_bytes()[..]].concat(),
            Msg::Order { group, order } => [&[1, *group as u8], &order.to_be_bytes()[..]].concat(),
            Msg::Report {
                group,
                through,
                holds,
            } => vec![2, *group as u8, *through, u8::from(*holds)],
        };
        if let Some(id) = self.ids.get(&key) {
            return Ok(*id);
        }
        let id = MsgId::try_from(self.messages.len()).map_err(|_| "too many messages")?;
        self.messages.push(msg);
        self.ids.insert(key, id);
        Ok(id)
    }

    pub fn get(&self, id: MsgId) -> &Msg {
        &self.messages[usize::from(id)]
    }

    pub fn len(&self) -> usize {
        self.messages.len()
    }

    /// The number of the set with these members.
    pub fn set(&mut self, mut members: Vec<MsgId>) -> NetId {
        members.sort_unstable();
        if let Some(id) = self.net_ids.get(&members[..]) {
            return *id;
        }
        let members: Rc<[MsgId]> = members.into();
        let id = self.nets.len() as NetId;
        self.nets.push(members.clone());
        self.net_ids.insert(members, id);
        id
    }

    pub fn members(&self, net: NetId) -> Rc<[MsgId]> {
        self.nets[net as usize].clone()
    }
}

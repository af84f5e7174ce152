//! The Redis ports of a kv server: any Redis client can read and write the keys of the cluster.
//!
//! ```text
//!  client ──RESP──▶ connection ──▶ client state ──▶ command context (keys)
//!                   (bytes)        (MULTI,          │
//!                                  WATCH, …)        ├─ cluster port: own replica, or MOVED
//!                                                   └─ proxy port: exactly-once client, any group
//! ```
//!
//! Both ports are linearizable. On the cluster port a write is sent once, and an outcome that is
//! not known is reported as an error that clients do not retry. On the proxy port the server's own
//! client forwards the command to the group that has the key, and repeats it under one number until
//! its outcome is known or its time is over (`timeouts`). If this server leads that group, the
//! client calls it without the network.

pub(crate) mod acl;
mod all_keys;
mod client_state;
mod clients;
mod cluster;
mod command_context;
mod commands;
mod connection;
mod cut_off;
mod errors;
mod eviction;
mod fullness;
mod info;
mod instruments;
mod listeners;
mod names;
mod options;
mod overload;
mod own_group;
mod port;
mod pubsub;
mod quiet_polls;
mod readiness;
mod remote;
mod returns;
mod scripts;
mod search;
mod sentinel;
mod stalls;
mod stop;
mod topology;
mod tracking;
mod usage;
mod waits;

pub(crate) use listeners::RedisPorts;
pub use options::RedisOptions;
pub(crate) use scripts::LightRunner;
pub(crate) use stop::Stop;

//! `kvctl` and the deprecated client without a cluster, and what the manual says of commands.

mod arguments;
mod join;
mod manual;
mod plan;
mod transfer;

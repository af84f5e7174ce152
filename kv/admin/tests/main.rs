//! What needs no cluster.

mod backup;

//! The planner in a model of a cluster.

mod balance;
mod model;
mod repair;
mod schedules;
mod sick;
mod size;
mod zones;

//! The rules of founding in a model of machines and their servers.

mod founding;
mod model;
mod obstacles;
mod rules;
mod search;

//! The state machine of one group, without a replica around it.

mod backup;
mod collections;
mod early;
mod fixed_log;
mod golden;
mod golden_feeds;
mod golden_level_5;
mod golden_level_6;
mod golden_redis;
mod harness;
mod level;
mod level_1;
mod level_1_log;
mod level_3;
mod long_values;
mod operations;
mod redis;
mod returns;
mod seeded_log;

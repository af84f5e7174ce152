//! Commands on collections keep what a release has stated, and change only at a higher level.

mod released;
mod revisions;

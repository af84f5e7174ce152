//! Parses a request for a cluster of a known feature level.

use super::action::Parser;
use super::arguments::Clock;
use super::op::{Op, Read};
use crate::Reply;
use crate::level::TOUCHES;
use bytes::Bytes;

impl Parser {
    /// Like [`Parser::parse`], with the [corrections](Op::corrected) of all levels up to one that
    /// the cluster has reached. Those include `TOUCH`, which only its name tells from `EXISTS`.
    ///
    /// # Errors
    /// The reply that says what is wrong with the arguments.
    pub fn parse_corrected(
        &self,
        request: &[Bytes],
        clock: Clock,
        reached: u32,
    ) -> Result<Op, Reply> {
        Ok(match self.parse(request, clock)? {
            Op::Read(Read::Exists(keys)) if self.name == "touch" && reached >= TOUCHES => {
                Op::Read(Read::Touch(keys))
            }
            op => op.corrected(reached),
        })
    }
}

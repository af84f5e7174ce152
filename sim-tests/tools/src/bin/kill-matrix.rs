//! Puts known bugs back, one at a time, and checks that a test notices each.
//!
//! ```sh
//! cargo matrix          # all of them
//! cargo matrix R01 H    # some: ids, or whole families
//! ```
//!
//! The program works on a copy of the tree in `target/mutants`, and writes its table there. It
//! exits with 0 if all selected mutants were killed, with 1 if one survived, and with 2 if one
//! could not be judged.

fn main() -> std::process::ExitCode {
    sim_tools::matrix::program::main()
}

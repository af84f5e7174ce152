//! Puts known bugs back, one at a time, and checks that a test notices each: `cargo matrix [ID…]`.

fn main() -> std::process::ExitCode {
    sim_tools::matrix::main()
}

//! Draws mechanical mutants, and counts how many the tests notice: `cargo grade [SEED]`.

fn main() -> std::process::ExitCode {
    sim_tools::grade::main()
}

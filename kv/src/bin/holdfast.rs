//! The program `holdfast`, which is `kvctl` under a second name.

/// Takes a third less processor time per write than the system's allocator, and keeps about half of
/// the memory after load.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    std::process::exit(kv::cli::main())
}

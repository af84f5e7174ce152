//! The program `ctrler`, a controller. It is built by this package, so that one `cargo install`
//! yields a whole cluster.

/// Takes a third less processor time per write than the system's allocator, and keeps about half of
/// the memory after load.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    std::process::exit(kv::controller::main(std::env::args_os()))
}

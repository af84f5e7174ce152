//! Compiles Lua 5.1 with the changes of `src/lua_changes.h`.

use std::env;
use std::process::Command;

const FLAGS: &str = "-Isrc -DLUA_USER_H=<lua_changes.h>";

fn main() -> std::io::Result<()> {
    // `lua_src` takes flags only from the environment, which a process cannot safely change for
    // itself. So this program runs once more, with the flags.
    let flags = env::var("CFLAGS").unwrap_or_default();
    if !flags.ends_with(FLAGS) {
        let mut again = Command::new(env::current_exe()?);
        let status = again.env("CFLAGS", format!("{flags} {FLAGS}")).status()?;
        std::process::exit(status.code().unwrap_or(1));
    }
    let built = lua_src::Build::new().build(lua_src::Lua51);
    println!("cargo::rerun-if-changed=src/lua_changes.h");
    println!(
        "cargo::rustc-link-search=native={}",
        built.lib_dir().display()
    );
    // `mlua` uses the library, and comes after this crate on the linker's command line.
    println!(
        "cargo::rustc-link-lib=static:+whole-archive={}",
        built.libs()[0]
    );
    Ok(())
}

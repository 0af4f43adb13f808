//! Links the program so that a sidecar needs little of it in memory.
//!
//! A sidecar runs a tenth of the program's functions, but the kernel maps code in pieces of 64 KiB and more. So a release
//! build has those functions next to each other. `link/record` writes their list. A function that the list lacks stays
//! where the linker puts it, so an outdated list costs only memory.

use std::{collections::BTreeSet, env, fs, io, path::PathBuf, process::Command};

/// The first release of glibc that reads `DT_RELR`.
const MIN_GLIBC: (u32, u32) = (2, 36);
/// The symbols of the functions that a sidecar runs, one a line.
const SIDECAR_FUNCTIONS: &str = include_str!("link/sidecar-functions.txt");
/// The length of the end of a Rust symbol, which is `17h`, a hash of 16 digits, and `E`.
const HASH_LENGTH: usize = 20;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    // Every process reads the relocations at its start. They are 1.7 MiB unless they are packed.
    let is_native = env::var_os("HOST") == env::var_os("TARGET");
    if is_native && glibc_version().is_some_and(|version| version >= MIN_GLIBC) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
    // Rust links this target with lld unless flags choose another linker. Not all of those read such a script.
    let has_no_flags = env::var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| flags.is_empty());
    let uses_lld = has_no_flags && env::var("TARGET").is_ok_and(|target| target == "x86_64-unknown-linux-gnu");
    if uses_lld && env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        let script = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default()).join("sidecar.ld");
        fs::write(&script, linker_script())?;
        println!("cargo::rustc-link-arg-bins=-T{}", script.display());
    }
    Ok(())
}

/// Returns a script that adds a section with the functions of a sidecar to the linker's own layout. The hashes of symbols
/// change with the compiler and the dependencies, so all other functions of the same names follow the listed ones.
fn linker_script() -> String {
    let exact = SIDECAR_FUNCTIONS.lines().map(String::from).collect();
    let by_name = SIDECAR_FUNCTIONS.lines().filter_map(with_any_hash).collect();
    let [exact, by_name] = [exact, by_name].map(|symbols: BTreeSet<String>| {
        let sections: Vec<_> = symbols.iter().map(|symbol| format!(".text.{symbol} .text.unlikely.{symbol}")).collect();
        sections.join("\n")
    });
    format!("SECTIONS {{ .text.sidecar : {{ *({exact}) *({by_name}) }} }} INSERT BEFORE .text;\n")
}

/// Returns the pattern of a Rust symbol with any hash; `None` for a symbol of C.
fn with_any_hash(symbol: &str) -> Option<String> {
    let (name, hash) = symbol.split_at_checked(symbol.len().checked_sub(HASH_LENGTH)?)?;
    hash.starts_with("17h").then(|| format!("{name}17h*"))
}

/// Returns the version of this machine's glibc; `None` with another C library.
fn glibc_version() -> Option<(u32, u32)> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let mut numbers = str::from_utf8(&output.stdout).ok()?.trim().strip_prefix("glibc ")?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

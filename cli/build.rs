//! Tells the programs the commit from which they are built, and sets the options of the linker.

use std::{
    env,
    hash::{DefaultHasher, Hash, Hasher},
    path::Path,
    process::Command,
};

/// The first release of glibc that reads `DT_RELR`.
const MIN_GLIBC: (u32, u32) = (2, 36);
/// The root of the workspace. A build script runs in the directory of its package.
const ROOT: &str = "..";
/// The variable that names the commit where there is no git, as in a source archive.
const COMMIT_VARIABLE: &str = "ISTHMUS_COMMIT";
/// If this variable is set, the programs also run with a glibc before [`MIN_GLIBC`].
const PORTABLE_VARIABLE: &str = "ISTHMUS_PORTABLE";
/// The bytes of the main thread's stack on Linux and macOS. The default on Windows is an eighth of that.
const STACK_SIZE: usize = 8 << 20;

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    let commit = env::var(COMMIT_VARIABLE).ok().or_else(commit_of_checkout).unwrap_or_default();
    let release = env!("CARGO_PKG_VERSION");
    let version = if commit.is_empty() { release.to_owned() } else { format!("{release} ({commit})") };
    println!("cargo::rustc-env=ISTHMUS_BUILD_COMMIT={commit}");
    println!("cargo::rustc-env=ISTHMUS_BUILD_VERSION={version}");

    // Every process reads the relocations at its start. They are 1.7 MiB unless they are packed.
    let is_native = env::var_os("HOST") == env::var_os("TARGET");
    println!("cargo::rerun-if-env-changed={PORTABLE_VARIABLE}");
    let is_portable = env::var_os(PORTABLE_VARIABLE).is_some_and(|value| !value.is_empty());
    if is_native && !is_portable && glibc_version().is_some_and(|version| version >= MIN_GLIBC) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
    if env::var("CARGO_CFG_TARGET_ENV").is_ok_and(|name| name == "msvc") {
        println!("cargo::rustc-link-arg-bins=/STACK:{STACK_SIZE}");
    }
}

/// Returns the commit of the checkout. Changes of the source that are not committed add their hash, so that `isthmus` and
/// `isthmus-proxy` have the same version only if they have the same code.
fn commit_of_checkout() -> Option<String> {
    // A source archive may lie inside the checkout of another project.
    if !Path::new(ROOT).join(".git").exists() {
        return None;
    }
    let commit = git(&["rev-parse", "--short=9", "HEAD"])?;
    let manifests = git(&["ls-files", "*/Cargo.toml"])?;
    let sources = manifests.lines().map(|manifest| Path::new(ROOT).join(manifest).with_file_name("src"));
    // The log of HEAD grows with every commit, checkout and reset.
    let head_log = git(&["rev-parse", "--path-format=absolute", "--git-path", "logs/HEAD"])?;
    // Cargo would run this script for every build if it had to watch a file that does not exist.
    for path in sources.chain([head_log.into()]).filter(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    let changes = git(&["diff", "HEAD", "--", "*/src/*"])?;
    if changes.is_empty() {
        return Some(commit);
    }
    let mut hasher = DefaultHasher::new();
    changes.hash(&mut hasher);
    Some(format!("{commit}-modified-{:06x}", hasher.finish() >> 40))
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(ROOT).arg("--no-optional-locks").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the version of this machine's glibc; `None` with another C library.
fn glibc_version() -> Option<(u32, u32)> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let mut numbers = str::from_utf8(&output.stdout).ok()?.trim().strip_prefix("glibc ")?.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

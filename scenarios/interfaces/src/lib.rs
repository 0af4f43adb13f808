//! Lists the public Rust interface of a checkout, and finds what breaks the programs of a release. It reads the sources
//! and builds nothing. It follows re-exports and aliases, expands the workspace's own macros, and skips code behind
//! `cfg(test)`. A release cannot be recorded while there is a break. The check fails for:
//!
//! - a lost path, field, variant, method or trait implementation;
//! - a changed type or signature, even if the new form accepts more;
//! - a new field, a new variant or `#[non_exhaustive]` on a released exhaustive type;
//! - a new required item of a trait;
//! - a new public struct or enum that could not grow;
//! - a new public item of a component, or a new signature with a type of a library that often changes, unless
//!   `released/additions.txt` gives a reason.
//!
//! A hidden module `internal` is not part of the interface. Every other hidden item is.
//!
//! It does not run the compiler, so it misses:
//!
//! - a lost `Send`, `Sync` or `dyn` compatibility;
//! - the values of constants, the rules of an exported macro, and behaviour;
//! - a new version of a third-party type in a signature;
//! - the options in `build.rs` and the derives of generated types;
//! - what procedural macros add beyond the derived trait;
//! - items that exist only on other systems than Linux.
//!
//! | step | modules |
//! | --- | --- |
//! | Read the items of all library crates | `sources` and `attributes`, with `macros` and `protobuf` for generated items |
//! | Follow imports and re-exports | `tree` |
//! | Describe each public item | `listing`, `members`, `signature` |
//! | Write and read the list | `interface` |
//! | Compare two lists | `breaks`, `additions` |

mod additions;
mod attributes;
mod breaks;
mod interface;
mod listing;
mod macros;
mod members;
mod protobuf;
mod signature;
mod sources;
mod tree;

use std::path::Path;

pub use self::{
    additions::unexplained_additions,
    breaks::{Break, Cause, breaks},
    interface::Interface,
    listing::list,
};

/// The list of the last release, relative to the root of the checkout.
pub const RELEASED: &str = "scenarios/interfaces/released/interface.txt";

/// The reasons for what was added since the last release, relative to the root of the checkout.
pub const ADDITIONS: &str = "scenarios/interfaces/released/additions.txt";

/// The paths of earlier releases that the last release lacked, and that are offered again.
const RESTORED: &str = "scenarios/interfaces/released/restored-paths.txt";

/// Compares `current` with the lists that are committed in the checkout at `root`.
pub fn check(root: &Path, current: &Interface) -> anyhow::Result<Vec<Break>> {
    let released = sources::read_text(&root.join(RELEASED))?.parse()?;
    let restored = sources::read_text(&root.join(RESTORED))?;
    let restored: Vec<&str> = restored.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let mut found = breaks(&released, &restored, current);
    found.extend(unexplained_additions(&released, current, &sources::read_text(&root.join(ADDITIONS))?)?);
    Ok(found)
}

//! Prints, compares and records the Rust interfaces of checkouts.
//!
//! This is an example, because a second program in the workspace could change what `cargo run` starts.

use std::{
    env, fs,
    io::{self, Write},
    path::Path,
};

use anyhow::{Result, bail, ensure};
use isthmus_interfaces::{ADDITIONS, Break, RELEASED, breaks, check, list};

const USAGE: &str = "usage: cargo run -p isthmus-interfaces --example interface -- COMMAND
  list CHECKOUT     Print the interface
  paths CHECKOUT    Print every public path
  compare OLD NEW   Print the breaks between two checkouts
  record VERSION    Record the checkout in the current folder as the last release";

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments.as_slice() {
        ["list", root] => write!(io::stdout(), "{}", list(Path::new(root))?)?,
        ["paths", root] => {
            list(Path::new(root))?.paths().iter().try_for_each(|path| writeln!(io::stdout(), "{path}"))?
        }
        ["compare", old, new] => refuse(&breaks(&list(Path::new(old))?, &[], &list(Path::new(new))?))?,
        ["record", version] => {
            let root = Path::new(".");
            let current = list(root)?;
            // Otherwise recording would be a way to accept a break.
            refuse(&check(root, &current)?)?;
            fs::write(
                RELEASED,
                format!("# Release {version}. Only recording a release changes this file.\n{current}"),
            )?;
            // The additions are released now, so only the comments of their list stay.
            let additions = fs::read_to_string(ADDITIONS)?;
            let comments: String = additions.split_inclusive('\n').filter(|line| line.starts_with('#')).collect();
            fs::write(ADDITIONS, comments)?;
        }
        _ => bail!(USAGE),
    }
    Ok(())
}

fn refuse(found: &[Break]) -> Result<()> {
    found.iter().try_for_each(|found| writeln!(io::stdout(), "{found}"))?;
    ensure!(found.is_empty(), "the interface has the breaks above");
    Ok(())
}

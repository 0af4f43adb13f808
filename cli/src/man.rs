//! `isthmus man`: a man page for each command, made of the help texts.

use std::path::Path;

use anyhow::{Context, Result};

use crate::args;

/// Writes `isthmus.1`, `isthmus-up.1` and so on.
///
/// # Errors
/// Fails if the directory cannot be created or written.
pub fn write_pages(directory: &Path) -> Result<()> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(args::command(), directory))
        .with_context(|| format!("cannot write the man pages into {}", directory.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_commands_get_pages_with_their_options() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().join("man1");
        write_pages(&directory).unwrap();
        let page = |name| std::fs::read_to_string(directory.join(name)).unwrap();
        assert!(page("isthmus.1").contains("isthmus\\-up(1)"));
        assert!(page("isthmus-token-create.1").contains("\\-\\-cluster"));
    }
}

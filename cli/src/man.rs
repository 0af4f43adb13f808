//! `isthmus man`: a man page for each command, made of the help texts.

use std::{io, path::Path};

use anyhow::{Context, Result};
use clap_mangen::Man;
use isthmus_commands::internal::COMPONENTS;
use isthmus_mesh::selector::RELEASE;

/// Writes `isthmus.1`, `isthmus-up.1` and so on.
///
/// # Errors
/// Fails if the directory cannot be created or written.
pub fn write_pages(command: clap::Command, directory: &Path) -> Result<()> {
    let mut command = command.disable_help_subcommand(true);
    for name in COMPONENTS {
        command = command.mut_subcommand(name, |component| component.hide(false));
    }
    // This gives each subcommand its full name.
    command.build();
    std::fs::create_dir_all(directory)
        .and_then(|()| write_with_subcommands(&command, directory))
        .with_context(|| format!("cannot write the man pages into {}", directory.display()))
}

fn write_with_subcommands(command: &clap::Command, directory: &Path) -> io::Result<()> {
    // The pages have no date, so that they are the same in every build. Without the quotes, the source would take its place.
    let page = Man::new(command.clone()).date(r#""""#).source(format!("Isthmus {RELEASE}"));
    page.generate_to(directory)?;
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        write_with_subcommands(subcommand, directory)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_commands_get_pages_with_their_options() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().join("man1");
        write_pages(isthmus_commands::internal::definition(), &directory).unwrap();
        let page = |name| std::fs::read_to_string(directory.join(name)).unwrap();
        assert!(page("isthmus.1").contains("isthmus\\-up(1)"));
        assert!(page("isthmus-up.1").contains(&format!(r#".TH isthmus-up 1 "" "Isthmus {RELEASE}""#)));
        assert!(page("isthmus-gateway.1").contains("\\-\\-config"));
        assert!(page("isthmus-token-create.1").contains("\\-\\-cluster"));
    }
}

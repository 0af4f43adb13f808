//! The options that were added after release 0.4.0. Programs build and match the types of that release, so these cannot
//! gain fields, and new options stand beside them.

use clap::{ArgMatches, Args, FromArgMatches};

use crate::switchover::SwitchoverOptions;

/// The later options of all commands. Those of the commands that were not typed have their defaults.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct LaterOptions {
    pub switchover: SwitchoverOptions,
}

impl LaterOptions {
    /// Reads the options from the matches of [`crate::command`].
    ///
    /// # Errors
    /// Fails if the matches are those of another command line.
    pub fn from_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let switchover = matches.subcommand_matches("switchover").map(SwitchoverOptions::from_arg_matches);
        Ok(Self { switchover: switchover.transpose()?.unwrap_or_default() })
    }

    /// Returns true if they make a command change the mesh, whatever its [`crate::Effect`] says.
    pub fn change_mesh(&self) -> bool {
        self.switchover.end
    }

    /// Adds its later options to a command below `isthmus`.
    pub(crate) fn add_to(command: clap::Command) -> clap::Command {
        match command.get_name() {
            "switchover" => SwitchoverOptions::augment_args(command),
            _ => command,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(typed: &str) -> Result<LaterOptions, clap::Error> {
        LaterOptions::from_matches(&crate::command().try_get_matches_from(typed.split(' '))?)
    }

    #[test]
    fn later_options_are_read_beside_those_of_their_command() {
        assert!(parse("isthmus switchover db.shop --end --yes").unwrap().change_mesh());
        assert!(!parse("isthmus switchover db.shop").unwrap().change_mesh());
        assert!(!parse("isthmus status").unwrap().change_mesh());
        parse("isthmus switchover db.shop --end --to west").unwrap_err();
    }
}

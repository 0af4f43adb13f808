//! The [later options](crate::LaterOptions) of `isthmus failover simulate` and `drill`, and of `isthmus cluster drain`
//! and `undrain`.

use clap::{Arg, ArgAction, ArgMatches, Command, error::ErrorKind};
use isthmus_mesh::name::ClusterName;

use crate::{ClusterSelector, completion::complete_cluster_or_region};

const CLUSTERS_HELP: &str = "The clusters; region:NAME stands for all clusters of a region";
const FORCE_HELP: &str = "Start even if the forecast says that requests would fail or a service would be unprotected";

/// The lists take the place of the released fields, which cannot hold a region.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct FailoverOptions {
    /// What is drained, undrained or drilled.
    pub clusters: Vec<ClusterSelector>,
    /// What a simulation assumes to have failed.
    pub down: Vec<ClusterSelector>,
    /// What a simulation assumes to be drained.
    pub drained: Vec<ClusterSelector>,
    /// True if a drill starts whatever the forecast says.
    pub force: bool,
}

impl FailoverOptions {
    /// Adds the options to a command below `isthmus failover` or `isthmus cluster`.
    pub(crate) fn add_to(command: Command) -> Command {
        let force = Arg::new("force").long("force").action(ArgAction::SetTrue).help(FORCE_HELP);
        match command.get_name() {
            "drain" | "undrain" | "simulate" => command.mut_args(accept_regions),
            "drill" => command.mut_args(accept_regions).arg(force),
            _ => command,
        }
    }

    /// Reads the options from the matches of `isthmus failover` or `isthmus cluster`.
    pub(crate) fn from_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut options = Self::default();
        match matches.subcommand() {
            Some(("drain" | "undrain", matches)) => options.clusters = selectors(matches, "cluster")?,
            Some(("drill", matches)) => {
                options.clusters = selectors(matches, "cluster")?;
                options.force = matches.get_flag("force");
            }
            Some(("simulate", matches)) => {
                options.down = selectors(matches, "down")?;
                options.drained = selectors(matches, "drained")?;
            }
            _ => {}
        }
        Ok(options)
    }
}

fn accept_regions(argument: Arg) -> Arg {
    let list = match argument.get_id().as_str() {
        "cluster" => argument.action(ArgAction::Append).num_args(1..).value_delimiter(',').help(CLUSTERS_HELP),
        "down" | "drained" => argument,
        _ => return argument,
    };
    list.value_parser(released_value).add(complete_cluster_or_region())
}

/// The released fields need the name of a cluster even for a region.
fn released_value(text: &str) -> anyhow::Result<ClusterName> {
    match text.parse()? {
        ClusterSelector::Cluster(name) => Ok(name),
        ClusterSelector::Region(_) => Ok("unexpanded-region".parse()?),
    }
}

fn selectors(matches: &ArgMatches, id: &str) -> Result<Vec<ClusterSelector>, clap::Error> {
    let typed = matches.get_raw(id).into_iter().flatten();
    let parsed: anyhow::Result<_> = typed.map(|text| text.to_string_lossy().parse::<ClusterSelector>()).collect();
    parsed.map_err(|error| clap::Error::raw(ErrorKind::InvalidValue, error))
}

//! Joins the two parts in which releases have the options of `isthmus run`.

use anyhow::Result;
use clap::{Args, Command, FromArgMatches};

use crate::args::RunArgs;

#[doc(hidden)]
impl RunArgs {
    /// Returns the same options. Those that the releases do not know have their defaults.
    ///
    /// # Errors
    /// Fails if such an option has no default.
    pub fn from_released(args: &isthmus_args::RunArgs, options: &isthmus_args::RunOptions) -> Result<Self> {
        let defaults = Self::augment_args(Command::new("run")).try_get_matches_from(["run", "program"])?;
        Ok(Self {
            cluster: args.cluster.clone(),
            name: args.name.clone(),
            namespace: args.namespace.clone(),
            port: args.port.clone(),
            export: args.export,
            label: args.label.clone(),
            service_account: args.service_account.clone(),
            zone: args.zone.clone(),
            forward: args.forward.clone(),
            no_namespaces: args.no_namespaces,
            attach: args.attach.clone(),
            command: args.command.clone(),
            user: options.user.clone(),
            stop_grace_period: options.stop_grace_period,
            stop_signal: options.stop_signal,
            ..Self::from_arg_matches(&defaults)?
        })
    }
}

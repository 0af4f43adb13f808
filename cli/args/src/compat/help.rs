//! The whole command line of release 0.5.0, whose matches programs read with the types of that release.

use std::fmt::Write;

use clap::{CommandFactory, Subcommand};

use crate::{Cli, LaterCommand, LaterOptions, global::GLOBAL_OPTIONS};

/// Tasks, and the commands for each.
pub const GROUPS: [(&str, &[&str]); 11] = [
    ("Try it locally", &["up", "run", "logs", "down"]),
    ("Install", &["install", "upgrade", "uninstall", "migrate", "inject", "node"]),
    ("Join clusters", &["token", "join", "bootstrap", "federation", "trust"]),
    ("Add a machine", &["host", "expose", "forward"]),
    ("Watch the mesh", &["status", "dashboard", "top", "edges", "traffic"]),
    ("List its parts", &["clusters", "services", "endpoints", "proxy-status", "config"]),
    ("Move traffic", &["failover", "cluster", "service", "switchover", "rollout"]),
    ("Check rules", &["analyze", "explain", "proxy-config", "authz"]),
    ("Follow requests", &["trace", "tap"]),
    ("Troubleshoot", &["check", "link", "log-level", "bug-report"]),
    ("This program", &["version", "completion", "man"]),
];

/// The tasks that run components on this machine. The help on other systems leaves them out.
const LINUX_TASKS: [&str; 2] = ["Try it locally", "Add a machine"];

/// The commands that containers and `isthmus up` run. Only the manual and the man pages list them.
pub const COMPONENTS: [&str; 8] = ["control", "gateway", "proxy", "node-agent", "node-proxy", "capture", "wait", "app"];

/// Returns the definition of the command line.
pub fn command() -> clap::Command {
    let command = LaterCommand::augment_subcommands(Cli::command()).mut_subcommands(|subcommand| {
        let is_hidden = subcommand.is_hide_set() || COMPONENTS.contains(&subcommand.get_name());
        // `isthmus help cluster drain` is enough; `isthmus cluster help drain` would add a line to every help text.
        LaterOptions::add_to(subcommand).disable_help_subcommand(true).hide(is_hidden)
    });
    let template = help_template(&command);
    command.help_template(template)
}

/// Returns the template of the help text, because clap cannot group commands.
fn help_template(command: &clap::Command) -> String {
    let style = command.get_styles().get_header();
    let heading = |text: &str| format!("\n{}{text}:{}\n", style.render(), style.render_reset());
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    template.push_str(&heading("Commands, which `isthmus help COMMAND` describes"));
    for (task, names) in GROUPS.iter().filter(|(task, _)| cfg!(target_os = "linux") || !LINUX_TASKS.contains(task)) {
        let _ = writeln!(template, "  {task:<18}{}", names.join(", "));
    }
    template + &heading(GLOBAL_OPTIONS) + "{options}"
}

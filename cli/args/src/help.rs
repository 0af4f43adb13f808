//! The help of `isthmus` without a command: all commands, grouped by purpose.

use std::fmt::Write;

use clap::CommandFactory;

use super::{Cli, global::GLOBAL_OPTIONS};

/// Description of `help`, which clap adds to the commands.
const HELP_ABOUT: &str = "Show the help of a command, such as `isthmus help cluster drain`";

/// Headings, and the commands below each. A test compares them with the commands that exist.
const GROUPS: [(&str, &[&str]); 9] = [
    ("A mesh on this machine", &["up", "down", "link"]),
    ("Installation on Kubernetes", &["install", "upgrade", "uninstall", "check", "migrate", "inject", "node"]),
    ("Joining clusters", &["token", "join", "bootstrap"]),
    (
        "State of the mesh",
        &[
            "status",
            "dashboard",
            "top",
            "edges",
            "clusters",
            "services",
            "endpoints",
            "proxy-status",
            "config",
            "trace",
        ],
    ),
    ("Configuration", &["analyze", "explain", "proxy-config", "authz"]),
    ("Traffic and clusters", &["failover", "cluster", "service", "rollout", "trust"]),
    ("Troubleshooting", &["tap", "log-level", "bug-report"]),
    ("This program", &["completion", "man", "version", "help"]),
    (
        "Components, which containers and `isthmus up` run by themselves",
        &["control", "federation", "gateway", "node-agent", "node-proxy", "proxy", "capture", "wait", "app"],
    ),
];

/// Returns the definition of the command line.
pub fn command() -> clap::Command {
    // `isthmus help cluster drain` is enough; `isthmus cluster help drain` would only add a line to every help text.
    let command = Cli::command().mut_subcommands(|subcommand| subcommand.disable_help_subcommand(true));
    let template = help_template(&command);
    command.help_template(template)
}

/// Returns the template of the help text, because clap cannot group commands.
fn help_template(command: &clap::Command) -> String {
    let style = command.get_styles().get_header();
    let heading = |text: &str| format!("{}{text}:{}\n", style.render(), style.render_reset());
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    for (title, names) in GROUPS {
        template.push_str(&heading(title));
        for name in names {
            let _ = writeln!(template, "  {name:<14}{}", about(command, name));
        }
        template.push('\n');
    }
    template + &heading(GLOBAL_OPTIONS) + "{options}"
}

fn about(command: &clap::Command, name: &str) -> String {
    let about = command.find_subcommand(name).and_then(clap::Command::get_about);
    about.map_or_else(|| HELP_ABOUT.to_owned(), ToString::to_string)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns every visible command with its description, such as `cluster drain`.
    fn visible_commands(command: &clap::Command, parent: &str) -> Vec<(String, String)> {
        let children = command.get_subcommands().filter(|child| !child.is_hide_set());
        children
            .flat_map(|child| {
                let name = format!("{parent}{}", child.get_name());
                let about = child.get_about().map(ToString::to_string).unwrap_or_default();
                let mut commands = visible_commands(child, &format!("{name} "));
                commands.insert(0, (name, about));
                commands
            })
            .collect()
    }

    #[test]
    fn every_command_is_in_one_group() {
        let grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        let unique: BTreeSet<_> = grouped.iter().copied().collect();
        assert_eq!(unique.len(), grouped.len(), "a command is in two groups");
        let command = command();
        let existing = command.get_subcommands().filter(|child| !child.is_hide_set()).map(clap::Command::get_name);
        assert_eq!(unique, existing.chain(["help"]).collect());
    }

    #[test]
    fn help_lists_groups_and_global_options() {
        let help = command().render_long_help().to_string();
        for part in ["A mesh on this machine:\n  up  ", "  help  ", "\n\nGlobal options:\n", "--state-dir <DIR>"] {
            assert!(help.contains(part), "{part:?} is missing:\n{help}");
        }
        assert!(!help.contains(['{', '}', '\x1b']), "{help}");
        let (groups, _) = help.split_once("Global options:").unwrap();
        assert!(groups.lines().all(|line| line.chars().count() <= 100), "a line is too long:\n{groups}");
    }

    #[test]
    fn every_command_has_global_options_under_their_own_heading() {
        let mut command = command();
        command.build();
        let help = command.find_subcommand_mut("down").unwrap().render_long_help().to_string();
        let (own, global) = help.split_once("\nGlobal options:\n").expect("a heading for global options");
        assert!(global.contains("--context") && global.contains("--kubeconfig") && global.contains("--state-dir"));
        assert!(!own.contains("--context"), "{help}");
    }

    #[test]
    fn the_manual_lists_every_command() {
        let manual = include_str!("../../../docs/reference/cli.md");
        let rows = visible_commands(&command(), "").into_iter().map(|(name, about)| format!("| `{name}` | {about} |"));
        let missing: Vec<_> = rows.filter(|row| !manual.contains(row.as_str())).collect();
        assert!(missing.is_empty(), "docs/reference/cli.md lacks these rows:\n{}", missing.join("\n"));
    }
}

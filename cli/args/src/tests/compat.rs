//! The released forms, as programs of earlier releases use them.

#![allow(deprecated)]

use clap::Parser;

use crate::{Cli, Effect, LaterOptions};

#[test]
fn the_definition_is_valid() {
    crate::command().debug_assert();
}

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

#[test]
fn clusters_and_regions_are_separated_by_spaces_or_commas() {
    let expected = ["a", "region:EU_1", "b"].map(|text| text.parse::<crate::ClusterSelector>().unwrap());
    for command in ["cluster drain", "cluster undrain", "failover drill --force"] {
        assert_eq!(parse(&format!("isthmus {command} a,region:EU_1 b")).unwrap().failover.clusters, expected);
        for invalid in ["region:", "zone:a", "a,,b", "--reason=none"] {
            parse(&format!("isthmus {command} {invalid}")).unwrap_err();
        }
    }
    assert_eq!(parse("isthmus failover simulate --down a,region:EU_1 --down b").unwrap().failover.down, expected);
    assert!(parse("isthmus failover simulate").unwrap().failover.down.is_empty());
}

fn effect(typed: &str) -> Effect {
    Cli::try_parse_from(format!("isthmus {typed}").split(' ')).unwrap().command.effect()
}

#[test]
fn irreversible_commands_ask_unless_they_are_confirmed() {
    for typed in [
        "cluster eject x",
        "cluster operators x",
        "federation restore x",
        "federation take-over --lost x",
        "node retire x",
        "trust rotate x --ignore y",
    ] {
        assert!(matches!(effect(typed), Effect::Irreversible { .. }), "{typed}");
        assert_eq!(effect(&format!("{typed} --yes")), Effect::Other, "{typed}");
    }
}

#[test]
fn only_the_commands_of_a_group_that_read_are_queries() {
    for typed in [
        "failover status",
        "failover history",
        "failover operations",
        "failover simulate --down x",
        "federation status",
        "federation backup x",
        "token list",
        "cluster operators",
        "cluster list",
        "service list -n x",
        "trust status",
        "log-level",
    ] {
        assert_eq!(effect(typed), Effect::Query, "{typed}");
    }
    for typed in [
        "failover drill x",
        "federation --config x",
        "token revoke x",
        "trust rotate x",
        "log-level --reset",
        "migrate move x --dry-run",
        "migrate back x --dry-run",
    ] {
        assert_eq!(effect(typed), Effect::Other, "{typed}");
    }
}

fn check(typed: &str) -> Result<(), String> {
    let cli = Cli::parse_from(typed.split(' '));
    cli.contexts.check_state_dir(&cli.command, &cli.state_dir).map_err(|error| error.to_string())?;
    cli.contexts.check_supported(&cli.command).map_err(|error| error.to_string())
}

#[test]
fn queries_use_the_current_context_without_a_local_mesh() {
    let contexts = |typed: &str, has_mesh: bool| {
        let cli = Cli::parse_from(typed.split(' '));
        cli.contexts.or_current(|| Some("now".into()), &cli.command, || has_mesh).context
    };
    for query in ["status", "services", "trace a@b c"] {
        assert_eq!(contexts(&format!("isthmus {query}"), false), ["now"]);
        assert_eq!(contexts(&format!("isthmus {query} --context east"), false), ["east"]);
        assert!(contexts(&format!("isthmus {query}"), true).is_empty());
    }
    for change in ["cluster eject x", "token create --cluster x", "cluster drain x", "up"] {
        assert!(contexts(&format!("isthmus {change}"), false).is_empty(), "{change}");
    }
}

#[test]
fn local_commands_reject_a_context() {
    for command in ["up", "down", "link list", "analyze .", "capture", "completion bash", "man .", "proxy --pod"] {
        assert!(check(&format!("isthmus {command}")).is_ok(), "{command}");
        let error = check(&format!("isthmus {command} --context east")).unwrap_err();
        assert!(error.contains("does not use"), "{command}: {error}");
    }
    for command in ["status", "check", "clusters", "trace a@b c", "inject -f x", "failover status", "cluster eject x"]
        .into_iter()
        .chain(["federation status", "federation backup x", "link test a b"])
    {
        assert!(check(&format!("isthmus {command} --context east")).is_ok(), "{command}");
    }
}

#[test]
fn uninstall_rejects_a_state_directory_without_a_cluster() {
    assert!(check("isthmus uninstall --dry-run --state-dir x").unwrap_err().contains("isthmus down"));
    for typed in ["uninstall", "uninstall --state-dir x --context east", "down --state-dir x"] {
        assert!(check(&format!("isthmus {typed}")).is_ok(), "{typed}");
    }
}

//! The parser of release 0.5.0 and the current one understand the same lines in the same way, and the released functions
//! still run commands.

#![allow(deprecated)]

use std::collections::BTreeSet;

use clap::{FromArgMatches, Parser};
use isthmus_args::{Cli, LaterCli, LaterOptions};

use crate::{
    command_line::{CommandLine, help::definition},
    compat::commands::{convert, convert_later},
};

/// Each command whose type has a successor, without options and with all of them.
const CHANGED: &[&str] = &[
    "up",
    "up --clusters 5 --no-workloads --witness --gateways 2 --transit a,b --lanes --outage-timeout 9",
    "up --no-ingress --emulate-wan --seed 4 -d --first-number 7 --plain --background --state-dir here",
    "up -f mesh.yaml --dry-run -o json",
    "up -f mesh.yaml --check",
    "run curl -s --user me",
    "run --cluster a --name b -n c -p 80:8000/http --export -l k=v --service-account d --zone e curl",
    "run --forward 1:web.shop:80 --no-namespaces --attach f --user g --stop-grace-period 3s --stop-signal SIGINT curl",
    "run --stop-timeout 3s curl",
    "logs",
    "logs shop --cluster a -f -n 3 --no-log-prefix -o json",
    "upgrade",
    "upgrade --image a:1 -f values.yaml --set log=debug --unset log --no-wait --dry-run --force --context a",
    "switchover db.shop",
    "switchover db.shop --to a --promote true --force --timeout 1m --reason why -y -o json",
    "switchover db.shop --to a --hold",
    "switchover db.shop --abort",
    "switchover db.shop --end",
    "expose",
    "expose web --port 80",
    "expose web --port 80 --address 127.0.0.1",
    "expose web --port 80 --address 10.0.0.1 --address db.example:81 --health-path /ok --health-interval 5s --export",
    "expose web -n shop --cluster a --remove -o json",
    "forward",
    "forward me 1:web.shop:80 2:db.shop:5432 --address 10.0.0.1 --allow-from 10.0.0.0/8 --allow-user root",
    "host start --cluster a",
    "host stop",
    "host leave --force -y",
    "host serve",
    "host prepare",
    "host prepare --undo",
    "cluster drain a",
    "cluster drain a,region:EU_1 b --zone z --over 0s --for 1h --close-connections --reason why --at b",
    "cluster undrain a",
    "cluster undrain region:EU_1 b --zone z --reason why -o yaml",
    "cluster list",
    "cluster kill a --only control",
    "cluster start a",
    "cluster restart a",
    "cluster fault a web hang",
    "cluster eject a --force --at b -y",
    "cluster address a 203.0.113.7:15443",
    "cluster vote a --at b",
    "cluster operators a b -y",
    "failover status web.shop --at a",
    "failover operations",
    "failover verbs",
    "failover history",
    "failover simulate",
    "failover simulate --down a,region:EU_1 --down b --drained c --fail-on-loss --at a",
    "failover drill a",
    "failover drill region:EU_1,b --for 30s --close-connections --reason why --force -o json",
    "federation --config member.yaml",
    "federation status --at a",
    "member backup file -o json",
    "federation take-over --lost a",
    "federation restore file -y",
    "federation rotate-key a --ignore b --timeout 1m -y",
];

/// One line for each other command directly below `isthmus`.
const UNCHANGED: &[&str] = &[
    "run-relay {}",
    "down",
    "status -o json",
    "dashboard",
    "top",
    "edges",
    "traffic",
    "service list",
    "rollout status",
    "trust show",
    "link list",
    "clusters",
    "services",
    "endpoints web.shop",
    "proxy-status",
    "config",
    "trace a b",
    "bootstrap",
    "token list",
    "join token",
    "install --cluster a",
    "uninstall",
    "tap web",
    "log-level",
    "bug-report",
    "check",
    "check-pod web",
    "migrate move shop",
    "node status",
    "analyze .",
    "explain --from web http://db.shop",
    "proxy-config routes web",
    "authz check web",
    "capture",
    "wait",
    "cni-plugin",
    "inject -f pod.yaml",
    "completion bash",
    "man .",
    "remove-ambient",
    "remove-dns-zone a b",
    "version",
    "control --config a",
    "gateway --config a",
    "node-agent --config a",
    "node-proxy --config a",
    "proxy --pod",
    "app --pod",
];

const INVALID: &[&str] = &[
    "up --dry-run",
    "up -f mesh.yaml --clusters 2",
    "up --gateways 7",
    "run",
    "run --stop-signal none curl",
    "switchover db.shop --end --to a",
    "expose web --address 10.0.0.1",
    "expose web --port 80 --address 192.168.1",
    "expose web --port 80 --health-interval 2h",
    "expose web --port 80 --health-path ok",
    "forward me 1:web.shop:80 --allow-from 10.0.0.0/8",
    "cluster drain",
    "cluster drain region:",
    "cluster undrain a,,b",
    "failover drill zone:a",
    "failover simulate --down zone:a",
    "federation",
    "federation --config member.yaml rotate-key a",
];

fn words(typed: &str) -> impl Iterator<Item = &str> {
    std::iter::once("isthmus").chain(typed.split(' '))
}

fn parse_current(typed: &str) -> Result<CommandLine, clap::Error> {
    CommandLine::from_arg_matches(&definition().try_get_matches_from(words(typed))?)
}

/// Parses as the program of release 0.5.0 did.
fn parse_released(typed: &str) -> Result<CommandLine, clap::Error> {
    let matches = isthmus_args::command().try_get_matches_from(words(typed))?;
    if let Some(LaterCli { contexts, state_dir, command, .. }) = LaterCli::from_matches(&matches)? {
        return Ok(CommandLine { contexts, state_dir, command: convert_later(command).unwrap() });
    }
    let Cli { contexts, state_dir, command } = Cli::from_arg_matches(&matches)?;
    let command = convert(command, &LaterOptions::from_matches(&matches)?).unwrap();
    Ok(CommandLine { contexts, state_dir, command })
}

#[test]
fn both_parsers_read_a_line_alike() {
    for typed in CHANGED.iter().chain(UNCHANGED) {
        let released = parse_released(typed).unwrap_or_else(|error| panic!("{typed}: {error}"));
        let current = parse_current(typed).unwrap_or_else(|error| panic!("{typed}: {error}"));
        assert_eq!(format!("{released:?}"), format!("{current:?}"), "{typed}");
    }
}

#[test]
fn both_parsers_refuse_a_line_for_the_same_reason() {
    for typed in INVALID {
        assert_eq!(parse_released(typed).unwrap_err().kind(), parse_current(typed).unwrap_err().kind(), "{typed}");
    }
}

#[test]
fn the_lines_cover_every_released_command() {
    let typed: BTreeSet<_> = CHANGED.iter().chain(UNCHANGED).filter_map(|line| line.split(' ').next()).collect();
    for command in isthmus_args::command().get_subcommands() {
        assert!(typed.contains(command.get_name()), "{}", command.get_name());
    }
}

#[test]
fn a_program_of_0_4_0_needs_no_later_options() {
    for typed in [
        "up --clusters 2",
        "expose web --port 80",
        "expose web --port 80 --address 10.0.0.1",
        "cluster drain a",
        "cluster undrain a",
        "failover drill a",
        "failover simulate --down a,b --drained c",
    ] {
        let released = convert(Cli::parse_from(words(typed)).command, &LaterOptions::default()).unwrap();
        assert_eq!(format!("{released:?}"), format!("{:?}", parse_current(typed).unwrap().command), "{typed}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn the_released_functions_run_their_commands() {
    let dir = tempfile::tempdir().unwrap();
    let matches = |typed: &str| {
        isthmus_args::command().get_matches_from(words(typed).chain(["--state-dir", dir.path().to_str().unwrap()]))
    };

    let cli = Cli::from_arg_matches(&matches("version --client")).unwrap();
    crate::run(cli.command, cli.contexts, cli.state_dir, "1.2.3").unwrap();

    let up = matches("up --dry-run -f missing.yaml");
    let cli = Cli::from_arg_matches(&up).unwrap();
    let later = LaterOptions::from_matches(&up).unwrap();
    let error = crate::run_with(cli.command, &later, cli.contexts, cli.state_dir, "1.2.3").unwrap_err();
    assert!(error.to_string().contains("missing.yaml"), "{error}");

    let logs = LaterCli::from_matches(&matches("logs --context east")).unwrap().unwrap();
    assert!(crate::run_later(logs).unwrap_err().to_string().contains("kubectl logs"));
}

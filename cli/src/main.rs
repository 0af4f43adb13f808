//! `isthmus`: the components of the mesh and the commands for operators, in one program.
//!
//! | module | content |
//! | --- | --- |
//! | [`args`] | the command line |
//! | [`roles`], [`sidecar`] | runs a component, such as `control` or `gateway` |
//! | [`local`] | a mesh on this machine |
//! | [`kubernetes`] | the mesh in Kubernetes clusters |
//! | [`target`] | connects to either |
//! | [`inspect`] | reads the state of a mesh |
//! | [`dashboard`] | `dashboard`, `top` and `edges` |
//! | [`failover`] | `failover`, `service`, `cluster drain` and `undrain` |
//! | [`federation`], [`tokens`] | `bootstrap`, `token`, `join`, and the other commands of `cluster` |
//! | [`address`] | `cluster address` |
//! | [`members`] | `federation status`, `backup` and `restore` |
//! | [`rollout`] | `rollout status` and `skip` |
//! | [`trust`] | `trust show` and `rotate` |
//! | [`diagnostics`] | `log-level`, `bug-report` and `link test` |
//! | [`capture`], [`wait`], [`cni_plugin`] | redirects a pod's traffic; waits for the node agent to do so; calls that agent |
//! | [`settings`] | values of the Helm chart, for `--set` |
//! | [`version`], [`man`] | the versions of this program and of a mesh; the man pages |
//! | [`program`], [`output`], [`shutdown`] | start and end, standard output, signals |

mod address;
mod args;
mod capture;
mod cni_plugin;
mod dashboard;
mod diagnostics;
mod failover;
mod federation;
mod inspect;
mod kubernetes;
mod local;
mod man;
mod members;
mod output;
mod program;
mod roles;
mod rollout;
mod settings;
mod shutdown;
mod sidecar;
mod target;
mod tokens;
mod trust;
mod version;
mod wait;

use std::process::ExitCode;

use anyhow::Context;
use clap::FromArgMatches;
use clap_complete::{CompleteEnv, env::Shells};

use crate::{
    args::{
        Cli, ClusterCommand, Command, ContextArgs, FederationArgs, InstallCommand, LinkCommand, RoleCommand,
        StateDirArg,
    },
    dashboard::traffic::{self, View},
    diagnostics::link_test,
    inspect::{analyze, authz, explain, listing, proxy_config, trace},
    kubernetes::{check, dns_zone, inject, install, node, status, uninstall},
    local::{commands, link, up},
    target::MeshTarget,
};

/// Environment variable with the name of the shell that requests completions. The script of [`Command::Completion`]
/// sets it.
const COMPLETION_VARIABLE: &str = "ISTHMUS_COMPLETE";

fn main() -> ExitCode {
    // Prints completions and exits if a shell requests them.
    CompleteEnv::with_factory(args::command).var(COMPLETION_VARIABLE).complete();
    let cli = Cli::from_arg_matches(&args::command().get_matches()).unwrap_or_else(|error| error.exit());
    program::run(|| dispatch(cli))
}

fn dispatch(cli: Cli) -> anyhow::Result<()> {
    let (command, state) = (cli.command, cli.state_dir);
    let contexts = cli
        .contexts
        .or_current(isthmus_kubernetes::kubectl::kubeconfig::current_context, &command, || state.has_mesh());
    contexts.check_supported(&command)?;
    match command {
        Command::Role(RoleCommand::Federation(FederationArgs { command: Some(command), .. })) => {
            block_on(members::run(&MeshTarget::resolve(contexts, state)?, command))
        }
        Command::Role(role) => roles::run(role),
        Command::Analyze(args) => analyze::run(&args),
        Command::Capture(args) => capture::run(&args),
        Command::Wait(options) => block_on(wait::run(&options)),
        Command::CniPlugin => cni_plugin::run(),
        Command::Completion { shell } => print_completion(shell),
        Command::Man { directory } => man::write_pages(&directory),
        command => block_on(run(command, contexts, state)),
    }
}

/// Runs a command that sends requests. [`dispatch`] has handled the others.
async fn run(command: Command, contexts: ContextArgs, state: StateDirArg) -> anyhow::Result<()> {
    match command {
        Command::Up(up) => up::run(&state.resolve()?, &up).await,
        Command::Down => commands::down(&state.resolve()?).await,
        Command::Status { output } if contexts.is_given() => {
            status::run(&MeshTarget::kubernetes(contexts), output).await
        }
        Command::Status { output } => commands::status(&state.resolve()?, output).await,
        Command::Dashboard(args) => dashboard::open::run(&MeshTarget::resolve(contexts, state)?, &args).await,
        Command::Top(args) => traffic::run(&MeshTarget::resolve(contexts, state)?, View::Services, &args).await,
        Command::Edges(args) => traffic::run(&MeshTarget::resolve(contexts, state)?, View::Edges, &args).await,
        Command::Cluster(command) => run_cluster_command(&MeshTarget::resolve(contexts, state)?, command).await,
        Command::Service(command) => failover::service(&MeshTarget::resolve(contexts, state)?, command).await,
        Command::Failover(command) => failover::run(&MeshTarget::resolve(contexts, state)?, command).await,
        Command::Rollout(command) => rollout::run(&MeshTarget::resolve(contexts, state)?, command).await,
        Command::Trust(command) => trust::run(&MeshTarget::resolve(contexts, state)?, command).await,
        Command::Link(LinkCommand::Test(args)) => link_test::run(&MeshTarget::resolve(contexts, state)?, &args).await,
        Command::Link(LinkCommand::Network(command)) => link::run(&state.resolve()?, command).await,
        Command::List(command) => listing::run(&MeshTarget::resolve(contexts, state)?, command).await,
        Command::Explain(args) => explain::run(|| MeshTarget::resolve(contexts, state), &args).await,
        Command::Authz(command) => authz::run(|| MeshTarget::resolve(contexts, state), &command).await,
        Command::ProxyConfig(args) => proxy_config::run(|| MeshTarget::resolve(contexts, state), &args).await,
        Command::Trace(args) => trace::run(&MeshTarget::resolve(contexts, state)?, args).await,
        Command::Federation(command) => federation::run(&MeshTarget::resolve(contexts, state)?, command).await,
        Command::Installation(command) => run_installation(&MeshTarget::kubernetes(contexts), command).await,
        Command::Diagnostics(command) => diagnostics::run(&MeshTarget::resolve(contexts, state)?, command).await,
        Command::Check(output) => check::run(&MeshTarget::kubernetes(contexts), output).await,
        Command::Migrate(command) => kubernetes::migrate::run(contexts, command).await,
        Command::Node(command) => node::run(&MeshTarget::kubernetes(contexts), command).await,
        Command::Inject(command) => inject::run(contexts, &command).await,
        Command::RemoveAmbient => kubernetes::ambient_removal::run_in_pod().await,
        Command::RemoveDnsZone { namespace, config_map } => dns_zone::run_in_pod(&namespace, &config_map).await,
        Command::Version(args) => version::run(contexts, state, &args).await,
        Command::Role(_)
        | Command::Analyze(_)
        | Command::Capture(_)
        | Command::Wait(_)
        | Command::CniPlugin
        | Command::Completion { .. }
        | Command::Man { .. } => Ok(()),
    }
}

async fn run_cluster_command(target: &MeshTarget, command: ClusterCommand) -> anyhow::Result<()> {
    match command {
        ClusterCommand::Kill(args) => commands::kill(target, args).await,
        ClusterCommand::Start(args) => commands::start(target, args).await,
        ClusterCommand::Restart(args) => commands::restart(target, args).await,
        ClusterCommand::Fault(args) => local::fault::run(target, args).await,
        ClusterCommand::Drain(drain) => failover::drain(target, drain).await,
        ClusterCommand::Undrain { cluster, zone, change } => failover::undrain(target, cluster, zone, &change).await,
        ClusterCommand::Eject { cluster, selector } => federation::eject(target, &cluster, &selector).await,
        ClusterCommand::Address(args) => address::run(target, &args).await,
        ClusterCommand::Vote { cluster, selector } => federation::move_vote(target, &cluster, &selector).await,
        ClusterCommand::Operators { clusters, selector } => federation::operators(target, &clusters, &selector).await,
    }
}

async fn run_installation(target: &MeshTarget, command: InstallCommand) -> anyhow::Result<()> {
    match command {
        InstallCommand::Install(install) => install::install(target, install).await,
        InstallCommand::Upgrade(upgrade) => install::upgrade(target, &upgrade).await,
        InstallCommand::Uninstall(uninstall) => uninstall::run(target, &uninstall).await,
    }
}

fn print_completion(shell: clap_complete::Shell) -> anyhow::Result<()> {
    let (shell, shells) = (shell.to_string(), Shells::builtins());
    let shell = shells.completer(&shell).with_context(|| format!("completion for {shell} is not supported"))?;
    shell.write_registration(COMPLETION_VARIABLE, "isthmus", "isthmus", "isthmus", &mut std::io::stdout())?;
    Ok(())
}

fn block_on(command: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_definition_is_valid() {
        args::command().debug_assert();
    }
}

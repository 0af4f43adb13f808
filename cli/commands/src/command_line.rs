//! The command line: the global options, and the commands directly below `isthmus`. Doc comments are the help texts.
//!
//! A command's options are the fields of one struct, which stands beside the code that runs the command. The structs that
//! have not changed since their release are those of [`isthmus_args`].
//!
//! | module | content |
//! | --- | --- |
//! | `cluster`, `roles` | the subcommands of `cluster`; the components |
//! | `help` | the top-level help, with commands grouped by purpose |
//! | `effect` | which commands only read, and which ask before they act |
//! | `contexts` | which commands can be used with Kubernetes |

#![expect(missing_docs, reason = "clap turns doc comments into help texts, so only commands and options have them")]

pub mod cluster;
mod contexts;
mod effect;
pub mod help;
pub mod roles;

use clap::{Parser, Subcommand};
use isthmus_args::{
    AnalyzeArgs, AuthzCommand, CaptureArgs, CheckArgs, ContextArgs, CostArgs, DashboardArgs, DiagnosticsCommand,
    ExplainArgs, FederationCommand, InjectArgs, InstallArgs, LinkCommand, ListCommand, LogsArgs, MigrateCommand,
    NodeCommand, ProxyConfigArgs, RolloutCommand, ServiceCommand, StateDirArg, TraceArgs, TrafficArgs, TrustCommand,
    UninstallArgs, VersionArgs, WaitArgs,
};
use isthmus_install::internal::UpgradeArgs;
use isthmus_output::OutputArgs;
use isthmus_run::internal::RunArgs;

use self::{cluster::ClusterCommand, roles::RoleCommand};
use crate::{
    expose_args::{ExposeArgs, ForwardArgs},
    failover::FailoverCommand,
    host_args::HostCommand,
    local_args::UpArgs,
    switchover::args::SwitchoverArgs,
};

/// A service mesh across clusters, in which each cluster keeps its own keys.
#[derive(Debug, Parser)]
#[command(name = "isthmus", version, max_term_width = 120)]
pub struct CommandLine {
    #[command(flatten)]
    pub contexts: ContextArgs,
    #[command(flatten)]
    pub state_dir: StateDirArg,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a mesh of several clusters on this machine, with a demo application or your own.
    ///
    /// Shows the state of the mesh until Ctrl-C stops it. With --detach, the mesh keeps running in the background.
    /// The default of --state-dir is ~/.local/state/isthmus.
    Up(UpArgs),
    /// Run a program as a workload of the mesh on this machine.
    ///
    /// The program gets an identity, a sidecar, the names of the mesh and ports of its own, without root. With --port it
    /// gets a Service. All of that ends with the program, whose exit status is that of this command.
    Run(RunArgs),
    /// Connect a program with its sidecar; `isthmus run` starts this.
    #[command(hide = true)]
    RunRelay {
        /// What the program needs, as JSON.
        request: String,
    },
    /// Stop the mesh on this machine.
    Down,
    /// Show the health of a mesh, on this machine or on Kubernetes.
    Status {
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Make this machine a cluster of a mesh, or remove it again.
    #[command(subcommand)]
    Host(HostCommand),
    /// Make a running server a service of the mesh.
    ///
    /// The hop from its sidecar to the server is plaintext. Repeat the command to change the settings. Without a name,
    /// it lists the exposed servers.
    Expose(ExposeArgs),
    /// Open local ports that lead to services of the mesh.
    ///
    /// The ports stay until --remove, also after a reboot. Without a name, it lists them.
    Forward(ForwardArgs),
    /// Open the dashboard of the whole mesh in a browser.
    ///
    /// On Kubernetes it logs you in as the user of the context, and runs until Ctrl-C.
    Dashboard(DashboardArgs),
    /// Show requests, failures and latency of each service, in all clusters.
    ///
    /// In a terminal the table is updated until Ctrl-C.
    Top(TrafficArgs),
    /// Show which services call which, and which calls cross clusters.
    ///
    /// In a terminal the table is updated until Ctrl-C.
    Edges(TrafficArgs),
    /// Show the bytes between clusters, the share that crossed zones, and what they cost.
    ///
    /// It covers about the last hour of the whole mesh.
    Traffic(CostArgs),
    /// Drain a cluster, remove it from the mesh, or stop and start its processes.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Move a service's traffic away from a cluster, or pin it to one.
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Show where requests go and why, predict failures, and run failover drills.
    #[command(subcommand)]
    Failover(FailoverCommand),
    /// Move a single-active service, such as a database, to another cluster.
    ///
    /// It holds new connections, closes the old ones, lets you promote the standby, and releases the connections there.
    /// Run it again to resume. Without options, it shows the active cluster.
    Switchover(SwitchoverArgs),
    /// Follow the releases of Flagger and Argo Rollouts through the clusters.
    #[command(subcommand)]
    Rollout(RolloutCommand),
    /// Show the roots of all clusters, and replace that of one.
    #[command(subcommand)]
    Trust(TrustCommand),
    /// Measure a link between clusters, or change the emulated network on this machine.
    #[command(subcommand)]
    Link(LinkCommand),
    #[command(flatten)]
    List(ListCommand),
    /// Send a request to a service, and show every hop with its duration and identity.
    ///
    /// A short name stands for the svc.clusterset.local name if the service has one. Exits with 1 if there is no
    /// response, or a 5xx. At a TCP or TLS port, it only opens a connection.
    Trace(TraceArgs),
    #[command(flatten)]
    Federation(FederationCommand),
    /// Install the mesh in a Kubernetes cluster.
    ///
    /// Creates the same objects as the Helm chart. Connect clusters with `isthmus token create` and `isthmus join`.
    Install(InstallArgs),
    /// Upgrade the mesh in a Kubernetes cluster, with its CRDs, to this program's version.
    ///
    /// Keeps the settings of the installation, except for those given here. Sidecars are upgraded when their pods restart.
    Upgrade(UpgradeArgs),
    /// Remove the mesh from a Kubernetes cluster, and print what remains.
    ///
    /// Removes the webhooks first, so that pods can always start.
    Uninstall(UninstallArgs),
    #[command(flatten)]
    Diagnostics(DiagnosticsCommand),
    /// Find problems in a Kubernetes cluster, before or after installing the mesh.
    ///
    /// On a machine that is a cluster, it checks that cluster unless --context is given. With the --state-dir of a
    /// running `isthmus up`, or without a Kubernetes context, it checks that mesh's problems and public zone. Suggests a solution for each problem. Exits with 1 if something does not work.
    Check(CheckArgs),
    /// Try DNS and calls, and print the results; `isthmus check --live` runs this in its test pods.
    #[command(hide = true)]
    CheckPod {
        /// The name of the Service to call.
        service: String,
    },
    /// Move from a running Istio, one namespace at a time.
    #[command(subcommand)]
    Migrate(MigrateCommand),
    /// Show the agents and proxies of nodes, and end those that an upgrade has replaced.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Find errors in configuration files, without a mesh.
    ///
    /// Compiles the files as one cluster would, and reports each fault with its line. Exits with 1 if there is an error,
    /// or no object at all.
    Analyze(AnalyzeArgs),
    /// Show which object and rule decide on a request, without sending it.
    ///
    /// Asks a running proxy, or reads files. Exits with 1 if the configuration makes the request fail, or if a policy
    /// denies it.
    Explain(ExplainArgs),
    /// List the routes, clusters, endpoints or listeners that a proxy holds.
    #[command(alias = "pc")]
    ProxyConfig(ProxyConfigArgs),
    /// Inspect the security policies of a workload.
    #[command(subcommand)]
    Authz(AuthzCommand),
    /// Redirect this pod's traffic through its sidecar (needs root).
    ///
    /// Injected pods run it before their other containers. The options have the names of Istio's annotations.
    Capture(CaptureArgs),
    /// Wait until the node agent has redirected this pod's traffic.
    ///
    /// Injected pods run it before their other containers. The agent reads the options from the pod's specification.
    Wait(WaitArgs),
    /// Answer a call of the container runtime; the node agent installs this as a CNI plugin.
    #[command(hide = true)]
    CniPlugin,
    /// Add the sidecar to the workloads in a YAML file.
    ///
    /// The result is the same as when the mesh injects their pods.
    Inject(InjectArgs),
    /// Print a script that lets your shell complete commands, clusters and services.
    ///
    /// Enable it in bash with `source <(isthmus completion bash)`, in zsh likewise after compinit, and in fish with
    /// `isthmus completion fish | source`. Names come from the mesh on this machine.
    Completion {
        /// Print the script for this shell.
        shell: clap_complete::Shell,
    },
    /// Write the man pages into a directory.
    Man {
        /// The directory, such as ~/.local/share/man/man1. It is created if it is missing.
        directory: std::path::PathBuf,
    },
    /// Take all pods out of ambient mode and end the node proxies; the Helm chart of release 0.3 runs it in a pod.
    #[command(hide = true)]
    RemoveAmbient,
    /// Remove the mesh's block from the configuration of CoreDNS; the hooks of the Helm chart run it in a pod.
    #[command(hide = true)]
    RemoveDnsZone {
        /// The namespace of CoreDNS.
        namespace: String,
        /// The ConfigMap with the block.
        config_map: String,
    },
    /// Print the version of this program, and of each cluster of the mesh.
    Version(VersionArgs),
    #[command(flatten)]
    Role(RoleCommand),
    /// Print the output of the programs of a mesh on this machine.
    ///
    /// It also works after the mesh has stopped. If the mesh has no programs, it prints the logs of its components.
    Logs(LogsArgs),
}

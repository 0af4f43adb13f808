//! The command line: commands, options and their help texts.
//!
//! | module | content |
//! | --- | --- |
//! | `top_level` | the commands directly below `isthmus` |
//! | `help` | the top-level help, with commands grouped by purpose |
//! | `cluster`, `dashboard`, `diagnostics`, `expose`, `failover`, `federation`, `host`, `inspect`, `install`, `link`, `local`, `migrate`, `node`, `rollout`, `roles`, `switchover`, `trust` | groups of commands |
//! | `capture`, `inject`, `logs`, `run`, `tap` | options of one command each |
//! | `global`, `context` | `--context` and `--kubeconfig`; the commands that accept them |
//! | `effect`, `confirm` | which commands only read, and which ask before they act; `--yes` |
//! | `later` | the commands and options that were added after 0.4.0 |
//! | `completion` | names that the shell completes |
//! | `duration`, `service_name`, `workload_name` | parsers of values |

#![expect(missing_docs, reason = "clap turns doc comments into help texts, so only commands and options have them")]

mod capture;
mod check;
mod cluster;
mod completion;
mod confirm;
mod context;
mod dashboard;
mod diagnostics;
mod duration;
mod effect;
mod expose;
mod failover;
mod federation;
mod global;
mod help;
mod host;
mod inject;
mod inspect;
mod install;
mod later;
mod link;
mod local;
mod logs;
mod migrate;
mod node;
mod roles;
mod rollout;
mod run;
mod service_name;
mod switchover;
mod tap;
mod top_level;
mod trust;
mod workload_name;

pub use capture::{CaptureArgs, WaitArgs};
pub use check::CheckArgs;
pub use cluster::{AddressArgs, ClusterCommand, Fault, FaultArgs, ProcessArgs};
pub use dashboard::{CostArgs, DashboardArgs, SortKey, TrafficArgs};
pub use diagnostics::{BugReportArgs, ComponentSelector, DiagnosticsCommand, LogLevelArgs};
pub use effect::Effect;
pub use expose::{
    ExposeArgs, ForwardArgs, StoredWorkloadArgs,
    options::{ExposeOptions, ForwardOptions},
    server_address::ServerAddress,
};
pub use failover::{
    ChangeArgs, ControlSelector, DrainArgs, FailoverCommand, OperationArgs, QueryArgs, ScenarioArgs, ServiceCommand,
    ServicesArgs, cluster_selector::ClusterSelector, options::FailoverOptions,
};
pub use federation::{
    FederationCommand, LaterMembersCommand, MemberSelector, MembersCommand, RotateKeyArgs, TakeOverArgs, TokenCommand,
};
pub use global::ContextArgs;
pub use help::{COMPONENTS, GROUPS, command};
pub use host::{HostCommand, HostStartArgs, LaterHostCommand};
pub use inject::{InjectArgs, ManifestFormat};
pub use inspect::{AnalyzeArgs, AuthzCommand, ExplainArgs, ProxyConfigArgs, ProxySource, ProxyTable, ReportFormat};
pub use install::{
    InstallArgs, InstallCommand, JoinInstallArgs, RolloutArgs, UninstallArgs, UpgradeArgs, UpgradeOptions,
};
pub use later::{LaterCli, LaterCommand, LaterOptions};
pub use link::{LinkCommand, LinkSetArgs, LinkTestArgs, NetworkCommand};
pub use local::{StateDirArg, UpArgs, UpOptions};
pub use logs::LogsArgs;
pub use migrate::{MigrateBackArgs, MigrateCheckArgs, MigrateCommand, MigrateFinishArgs, MigrateMoveArgs};
pub use node::NodeCommand;
pub use roles::{FederationArgs, ProxyArgs, RoleCommand};
pub use rollout::{RolloutCommand, SkipArgs};
pub use run::{RunArgs, RunOptions};
pub use service_name::parse_service;
pub use switchover::{SwitchoverArgs, SwitchoverOptions};
pub use tap::TapArgs;
pub use top_level::{Cli, Command, ListCommand, TraceArgs, VersionArgs};
pub use trust::{RotateArgs, TrustCommand};
pub use workload_name::WorkloadName;

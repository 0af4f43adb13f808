//! The options of `isthmus run` in two parts: those of release 0.4.0, and the later ones.

use std::{ffi::OsString, time::Duration};

use clap::{Args, ValueHint};
use isthmus_localmesh::{
    plan::workload_spec::{DEFAULT_NAMESPACE, PortForward, PortSpec},
    stop::{StopSettings, StopSignal, parse_grace_period},
};
use isthmus_mesh::name::ClusterName;

use crate::completion::complete_cluster;

#[derive(Debug, Args)]
pub struct RunArgs {
    /// The cluster in which the program runs [default: the first].
    #[arg(long, add = complete_cluster())]
    pub cluster: Option<ClusterName>,
    /// The name of the workload and of its Service, which copies share [default: that of the program].
    #[arg(long)]
    pub name: Option<String>,
    /// The namespace of the workload.
    #[arg(short, long, default_value = DEFAULT_NAMESPACE)]
    pub namespace: String,
    /// A port of its Service, such as 8000, 80:8000 or 5432/tcp; repeat it for several.
    ///
    /// Clients call PORT, and the program listens on TARGET. The protocol is http, http2, grpc, tcp or tls, and is
    /// detected by default. The workload is ready while its first port is open.
    #[arg(short, long, value_name = "PORT[:TARGET][/PROTOCOL]")]
    pub port: Vec<PortSpec>,
    /// Let all clusters call the Service, as NAME.NAMESPACE.svc.clusterset.local.
    #[arg(long, requires = "port")]
    pub export: bool,
    /// A label beside app=NAME, such as version=v2; repeat it for several.
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = parse_label)]
    pub label: Vec<(String, String)>,
    /// The service account in its identity [default: its name].
    #[arg(long, value_name = "NAME")]
    pub service_account: Option<String>,
    /// The zone of the workload [default: the first of the cluster].
    #[arg(long)]
    pub zone: Option<String>,
    /// A port of the program's 127.0.0.1 that leads to a service; repeat it for several.
    #[arg(long, value_name = "LOCAL:HOST:PORT")]
    pub forward: Vec<PortForward>,
    /// Use no Linux namespaces, so that the program reaches the mesh only through http_proxy and --forward.
    #[arg(long)]
    pub no_namespaces: bool,
    /// The workload that `isthmus up -f` has added for this program.
    #[arg(long, hide = true)]
    pub attach: Option<String>,
    /// The program and its arguments.
    #[arg(required = true, trailing_var_arg = true, value_name = "PROGRAM", value_hint = ValueHint::CommandWithArguments)]
    pub command: Vec<OsString>,
}

#[derive(Debug, Default, Args)]
#[non_exhaustive]
pub struct RunOptions {
    /// The user as whom root runs the program [default: the user of the command].
    #[arg(long, value_name = "USER", value_hint = ValueHint::Username)]
    pub user: Option<String>,
    /// The time that the program gets to end when the mesh stops, up to 1h [default: 10s].
    #[arg(long, alias = "stop-timeout", value_name = "DURATION", value_parser = parse_grace_period)]
    pub stop_grace_period: Option<Duration>,
    /// The signal that asks the program to end [default: SIGTERM].
    #[arg(long, value_name = "SIGNAL")]
    pub stop_signal: Option<StopSignal>,
}

impl RunOptions {
    /// Returns how the program is stopped.
    pub fn stop(&self) -> StopSettings {
        StopSettings::new(self.stop_signal, self.stop_grace_period)
    }
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("a label is written KEY=VALUE")?;
    Ok((key.into(), value.into()))
}

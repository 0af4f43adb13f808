//! `isthmus dashboard`: prints the address of the page and opens it. Where the browser cannot prove its user to control,
//! the command stays and relays its requests.

use std::{
    net::SocketAddr,
    process::{Command, Stdio},
    sync::Arc,
};

use anyhow::{Context, Result};
use isthmus_access::target::MeshTarget;
use isthmus_api::dashboard::SECRET_FILE;
use isthmus_args::DashboardArgs;
use isthmus_localmesh::state::StateDir;
use isthmus_mesh::{family, ports};
use isthmus_output::{stderr, stdout};
use isthmus_runtime::{drain::Drain, http1};
use tokio::net::TcpListener;

use super::{owner::Proof, relay, upstream::Upstream};
use crate::shutdown::ShutdownSignal;

/// The program that opens an address in the user's browser.
const OPENER: &str = cfg_select! {
    target_os = "macos" => "open",
    windows => "explorer",
    _ => "xdg-open",
};

/// Runs `isthmus dashboard`.
pub async fn run(target: &MeshTarget, args: &DashboardArgs) -> Result<()> {
    let upstream = match target {
        MeshTarget::Kubernetes(kubernetes) => {
            anyhow::ensure!(
                args.selector.at.is_none() && args.selector.control.is_none(),
                "on Kubernetes, --context alone selects the cluster"
            );
            Upstream::on_kubernetes(kubernetes.single_client().await?).await?
        }
        MeshTarget::Local(state) => {
            let address = SocketAddr::new(target.control_plane_address(&args.selector).await?.ip(), ports::DASHBOARD);
            let upstream = Upstream::on_host(address, secret_file(state, address)).await?;
            if address.ip().is_loopback() && args.port.is_none() {
                show(address, "/", args);
                return Ok(());
            }
            upstream
        }
    };
    let upstream = Arc::new(upstream);
    let served = serve(Arc::clone(&upstream), args).await;
    upstream.log_out().await;
    served
}

fn secret_file(state: &StateDir, control: SocketAddr) -> Option<std::path::PathBuf> {
    let cluster =
        state.plan().ok()?.clusters.into_iter().find(|cluster| cluster.addresses().control() == control.ip())?;
    Some(state.process_dir(&cluster.name, "control").join(SECRET_FILE))
}

async fn serve(upstream: Arc<Upstream>, args: &DashboardArgs) -> Result<()> {
    let mut shutdown = ShutdownSignal::listen()?;
    let port = args.port.unwrap_or(ports::DASHBOARD);
    let mut listener = TcpListener::bind((family::LOCALHOST, port)).await;
    if listener.is_err() && args.port.is_none() {
        listener = TcpListener::bind((family::LOCALHOST, 0)).await;
    }
    let listener =
        listener.with_context(|| format!("the dashboard needs another --port: cannot listen on 127.0.0.1:{port}"))?;
    let address = listener.local_addr()?;
    let proof = Proof::of_this_system(address.port())?;
    show(address, &proof.entry_path(), args);
    stderr::write_line("the page works while this command runs; Ctrl-C ends it");
    tokio::select! {
        () = http1::serve(listener, relay::router(upstream, proof), Drain::new()) => {}
        () = shutdown.received() => {}
    }
    Ok(())
}

fn show(address: SocketAddr, path: &str, args: &DashboardArgs) {
    let url = format!("http://{address}{path}");
    stdout::write_line(&url);
    if args.no_browser {
        return;
    }
    let browser = std::env::var("BROWSER").ok().filter(|name| !name.is_empty()).unwrap_or_else(|| OPENER.into());
    let started =
        Command::new(&browser).arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    if let Err(error) = started {
        stderr::write_line(format!("{browser} cannot be started: {error}; open the address yourself, or set BROWSER"));
    }
}

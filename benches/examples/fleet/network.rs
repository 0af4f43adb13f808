//! The network namespace of a run, its addresses, and the kernel's count of the bytes that go to the peers.

use std::{
    env,
    net::{IpAddr, Ipv4Addr},
    os::unix::process::CommandExt,
    process::Command,
};

use anyhow::{Context, Result, ensure};

/// Set once the process has a network of its own.
const INSIDE: &str = "ISTHMUS_FLEET_NAMESPACE";
/// Contains every [`peer_address`].
const PEERS: &str = "127.100.0.0/24";

pub fn peer_address(index: u8) -> IpAddr {
    Ipv4Addr::new(127, 100, 0, index).into()
}

/// Starts this program again in a new network namespace, unless that has happened.
pub fn enter_namespace() -> Result<()> {
    if env::var_os(INSIDE).is_none() {
        let mut command = Command::new("unshare");
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
        command.arg("--net").arg(env::current_exe()?).args(env::args_os().skip(1)).env(INSIDE, "1");
        return Err(command.exec()).context("cannot run unshare; install util-linux");
    }
    run("ip", "link set lo up")?;
    run("nft", "add table ip fleet ; add chain ip fleet out { type filter hook output priority 0 ; }").map(drop)
}

/// Begins to count the IP packets from a gateway to the peers. The peers dial all sessions, so those pass the gateway too.
pub fn count(gateway: IpAddr) -> Result<()> {
    for protocol in ["tcp", "udp"] {
        let matching = format!("ip saddr {gateway} ip daddr {PEERS} ip protocol {protocol}");
        run("nft", &format!("add counter ip fleet {protocol}_{gateway}"))?;
        run("nft", &format!("add rule ip fleet out {matching} counter name {protocol}_{gateway}"))?;
    }
    Ok(())
}

/// Returns the bytes of the counted packets of `tcp` or `udp`, with their headers.
pub fn sent_bytes(gateway: IpAddr, protocol: &str) -> Result<f64> {
    let text = run("nft", &format!("list counter ip fleet {protocol}_{gateway}"))?;
    Ok(text.split_whitespace().skip_while(|word| *word != "bytes").nth(1).context("nft lists no bytes")?.parse()?)
}

fn run(program: &str, arguments: &str) -> Result<String> {
    let output = Command::new(program).args(arguments.split(' ')).output();
    let output = output.with_context(|| format!("cannot run {program}; install iproute2 and nftables"))?;
    ensure!(output.status.success(), "`{program} {arguments}` failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

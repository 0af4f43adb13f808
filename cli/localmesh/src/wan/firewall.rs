//! Keeps other users of the machine from the identities of an emulated network. A sidecar cannot do that by itself,
//! because it does not see the owners of sockets outside its namespace.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use isthmus_mesh::ports::{ADMIN, EXPLICIT_PROXY};

/// Reserves admin ports, explicit proxies and the addresses of services behind a device for root and the caller of `sudo`.
pub(super) fn install(device: &str) -> Result<()> {
    let caller: u32 = std::env::var("SUDO_UID").ok().and_then(|id| id.parse().ok()).unwrap_or(0);
    // Services have the last octets from 16 on. Forwarded packets, such as those of containers, have no user.
    run_nft(&format!(
        r#"table ip {device} {{
            chain users {{
                ip daddr & 0.0.0.240 == 0.0.0.0 tcp dport != {{ {ADMIN}, {EXPLICIT_PROXY} }} accept
                meta skuid {{ 0, {caller} }} accept
                tcp flags & (syn | ack) == syn reject with tcp reset
            }}
            chain output {{ type filter hook output priority 0; oifname "{device}" jump users; }}
            chain forward {{ type filter hook forward priority 0; oifname "{device}" jump users; }}
        }}"#
    ))
}

/// Removes the rules of a device, if it has any.
pub(super) fn remove(device: &str) {
    let _ = run_nft(&format!("delete table ip {device}"));
}

fn run_nft(commands: &str) -> Result<()> {
    let output = Command::new("nft").arg(commands).output().context("cannot run `nft`; install nftables")?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`nft` failed: {}", message.lines().next().unwrap_or_default());
    Ok(())
}

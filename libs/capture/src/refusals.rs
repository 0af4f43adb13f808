//! The rules that refuse connections to pods that are down. The kernel completes the handshake of a redirected connection
//! before the proxy sees it, so the proxy itself could only reset it, and clients would not try their next host.
//!
//! The proxy fills a set of addresses by [`Signal`]s. The rules protect nothing, and so are in a table of their own: a kernel
//! that lacks their modules still captures.

use isthmus_mesh::interception::{REFUSAL_LIFETIME, Signal};

use crate::{nft, program, settings::Settings};

/// The table of the rules.
pub(crate) const TABLE: &str = "inet isthmus-refusals";

/// Applies the rules for a sidecar, if the kernel can.
pub(crate) fn apply_for_sidecar(settings: &Settings) {
    let users = settings.exclude_users.0.iter().map(|user| format!("meta skuid {user}"));
    let groups = settings.exclude_groups.0.iter().map(|group| format!("meta skgid {group}"));
    apply(users.chain(groups));
}

/// Applies the rules, if the kernel can. The proxy's packets match one of the conditions in `from_proxy`.
pub(crate) fn apply(from_proxy: impl IntoIterator<Item = String>) {
    // The proxy logs a warning when it needs the rules and misses them.
    let _ = program::run("nft", &["-f", "-"], &render(from_proxy));
}

fn render(from_proxy: impl IntoIterator<Item = String>) -> String {
    let mut lines = vec![
        format!("table {TABLE}"),
        format!("chain {TABLE} signals"),
        // A chain of the type nat sees only the first packet of a connection. It runs before the redirection.
        format!("chain {TABLE} outbound {{ type nat hook output priority -110; }}"),
    ];
    lines.extend(from_proxy.into_iter().map(|condition| format!("rule {TABLE} outbound {condition} goto signals")));
    lines.push(format!("rule {TABLE} outbound oifname \"lo\" return"));
    lines.push(format!("rule {TABLE} outbound tcp flags & (syn | ack) != syn return"));
    for (ip, address_type, hop_limit) in [("ip", "ipv4_addr", "ttl"), ("ip6", "ipv6_addr", "hoplimit")] {
        let set = format!("down_{ip}");
        lines.push(format!("set {TABLE} {set} {{ type {address_type} . inet_service; flags dynamic, timeout; }}"));
        // Before Linux 5.4 a rule cannot delete an element, so the element expires with the next tick instead.
        for (signal, timeout_ms) in [(Signal::Refuse, REFUSAL_LIFETIME.as_millis()), (Signal::Admit, 10)] {
            let rule = format!("rule {TABLE} signals udp length 8 {ip} {hop_limit} {}", signal as u32);
            lines.push(format!("{rule} update @{set} {{ {ip} daddr . udp dport timeout {timeout_ms}ms }}"));
            // A full set ends the rule above.
            lines.push(format!("{rule} drop"));
        }
        lines.push(format!("rule {TABLE} outbound {ip} daddr . tcp dport @{set} reject with tcp reset"));
    }
    format!("{}add {}\n", nft::deletion(TABLE), lines.join("\nadd "))
}

//! The rules of an ambient pod. They capture what a sidecar's rules capture, but they come and go while the pod runs, so
//! no change of them may end a connection.
//!
//! | chain | purpose |
//! | --- | --- |
//! | `outbound`, `inbound` | redirect new connections |
//! | `guard` | resets an inbound connection that should have been redirected |
//! | `zones` | keeps the proxy's flows apart from those of the application |
//! | `dials`, `answers` | lead the application's replies to a client's address back to the proxy |
//! | `unreachable` | keeps redirected connections alive while nothing is redirected |

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
    net::IpAddr,
    ops::RangeInclusive,
};

use isthmus_mesh::{interception::SIDECAR_ID, ports};

pub use crate::rules::ListenerPorts;
use crate::{
    error::Error,
    netlink,
    nft::{self, TABLE},
    program, refusals,
    rules::{self, DNS_PORT, Hook, Rule, Target},
    settings::Settings,
};

/// The mark of the proxy's sockets. An application may run as the proxy's user, so the user cannot tell them apart.
pub const PROXY_MARK: u32 = SIDECAR_ID;
/// The source ports by which a pod knows a probe.
pub(crate) const PROBE_SOURCE_PORTS: RangeInclusive<u16> = 1..=1023;
/// The bits of a mark that are ours. Network plugins use the others.
const MARK_MASK: u32 = 0xfff;
/// The mark of replies to a client's address. It differs from [`PROXY_MARK`], or all of the proxy's packets would be
/// routed to loopback.
const REPLY_MARK: u32 = 0x111;
/// The kernel takes the first packet that it sees of a connection for a new flow, even in the middle of that connection.
const UNLESS_SYN: &str = "tcp flags & (syn | ack) != syn return";
/// Only the original direction gets the zone, so replies find their flow without a rule.
const SET_ZONE: &str = "ct original zone set 1";
/// The beginning of the comment that names a version of the table.
const DIGEST_PREFIX: &str = "isthmus-digest-";

/// The rules of a pod that the proxy of its node serves, or has served.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// What is captured. Its `mode` has no effect.
    pub settings: Settings,
    /// Where new outbound connections and DNS queries go. `None`: they are not redirected.
    pub outbound: Option<ListenerPorts>,
    /// True if new inbound connections are redirected.
    pub inbound: bool,
    /// The addresses from which the node calls the pod.
    pub node_addresses: BTreeSet<IpAddr>,
    /// The ports that the kubelet reaches without the proxy.
    pub probe_ports: BTreeSet<u16>,
}

/// What [`ensure`] has found in the namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// These rules.
    Same,
    /// Another version of them.
    Other,
    /// No rules, or rules that somebody has changed.
    Damaged,
}

/// Applies the rules to the namespace of the calling thread, unless they are active already.
///
/// # Errors
/// Fails if the kernel or a privilege is missing, or if the rules are not active afterwards.
pub fn ensure(rules: &Rules) -> Result<Found, Error> {
    ensure_for_listener(rules, ports::INBOUND)
}

/// As [`ensure`], for an inbound listener at any port. It gets the connections to [`ports::INBOUND`] too.
///
/// # Errors
/// Those of [`ensure`].
pub fn ensure_for_listener(rules: &Rules, listener: u16) -> Result<Found, Error> {
    if rules.inbound || rules.outbound.is_some() {
        netlink::prepare_with_mark(Some(REPLY_MARK))?;
    }
    let table = Table::new(rules, listener);
    let found = table.compare()?;
    if found != Found::Same {
        if rules.outbound.is_some() {
            refusals::apply([from_proxy()]);
        }
        run_nft(&(nft::deletion(TABLE) + &table.text))?;
        if table.compare()? != Found::Same {
            return Err(Error::Changed("nft"));
        }
    }
    Ok(found)
}

/// Deletes the rules. That resets the connections that they have redirected.
///
/// # Errors
/// Fails if nft does.
pub fn remove() -> Result<(), Error> {
    run_nft(&(nft::deletion(TABLE) + &nft::deletion(refusals::TABLE)))
}

fn run_nft(input: &str) -> Result<(), Error> {
    match program::run("nft", &["-f", "-"], input) {
        Err(error) if error.lacks_module() => Err(Error::Ambient(Box::new(error))),
        result => result.map(drop),
    }
}

/// The rules as text.
struct Table {
    text: String,
    /// nft lists rules in a notation of its own, but it keeps a comment as it is.
    digest: String,
}

impl Table {
    fn new(rules: &Rules, listener: u16) -> Self {
        let from_proxy = from_proxy();
        let dial = format!("iifname \"lo\" {from_proxy} ct direction original ct mark set {REPLY_MARK:#x}");
        let answer = format!("ct direction reply ct mark {REPLY_MARK:#x} meta mark set {REPLY_MARK:#x}");
        let redirect = format!("redirect to :{listener}");
        let chains = [
            chain("outbound", "nat hook output priority -100", &outbound(rules, &from_proxy)),
            chain("inbound", "nat hook prerouting priority -100", &inbound(rules, listener, &redirect)),
            // NAT sees only the first packet of a flow. A SYN that fits a known flow would reach the application.
            chain("guard", "filter hook input priority 0", &guard(rules, listener)),
            chain("zones", "filter hook output priority -300", &zones(rules, &from_proxy)),
            chain("dials", "filter hook prerouting priority -150", &[dial]),
            chain("answers", "route hook output priority -150", &[answer]),
        ]
        .concat();
        let mut hasher = DefaultHasher::new();
        chains.hash(&mut hasher);
        let digest = format!("{DIGEST_PREFIX}{:016x}", hasher.finish());
        // The kernel translates the packets of known flows only while some rule could create such a flow.
        let unreachable = format!("\tchain unreachable {{\n\t\tmeta l4proto tcp redirect comment \"{digest}\"\n\t}}\n");
        Self { text: format!("table {TABLE} {{\n{chains}{unreachable}}}\n"), digest }
    }

    fn compare(&self) -> Result<Found, Error> {
        match program::run("nft", &["list", "table", "inet", "isthmus"], "") {
            Ok(listing) => Ok(self.compare_with(&listing)),
            // The table does not exist, or the kernel lacks modules. Applying tells the two apart.
            Err(Error::Failed { .. }) => Ok(Found::Damaged),
            Err(error) => Err(error),
        }
    }

    fn compare_with(&self, listing: &str) -> Found {
        if !listing.contains(&self.digest) {
            return if listing.contains(DIGEST_PREFIX) { Found::Other } else { Found::Damaged };
        }
        if nft::count_rules(listing) == nft::count_rules(&self.text) { Found::Same } else { Found::Damaged }
    }
}

fn from_proxy() -> String {
    format!("meta mark & {MARK_MASK:#x} == {PROXY_MARK:#x}")
}

fn chain(name: &str, hook: &str, rules: &[String]) -> String {
    let rules: String = rules.iter().flat_map(|rule| ["\t\t", rule, "\n"]).collect();
    format!("\tchain {name} {{\n\t\ttype {hook}; policy accept;\n{rules}\t}}\n")
}

fn outbound(rules: &Rules, from_proxy: &str) -> Vec<String> {
    let listed = match rules.outbound {
        Some(listeners) => rules::outbound(&rules.settings, listeners),
        None if rules.settings.opens_gate => rules::gate(),
        None => return vec![],
    };
    let listed = listed.iter().map(|rule| nft::render_rule(rule, Hook::NatOutput));
    [format!("{from_proxy} return"), UNLESS_SYN.to_owned()].into_iter().chain(listed).collect()
}

/// Returns the rules that apply `verdict` to each new inbound connection that is captured.
fn inbound(rules: &Rules, listener: u16, verdict: &str) -> Vec<String> {
    // Callers dial the usual port for as long as the pod is served, also while it joins or leaves.
    let is_moved = listener != ports::INBOUND && rules.outbound.is_some();
    if !rules.inbound && !is_moved {
        return vec![];
    }
    let mut lines = vec![UNLESS_SYN.to_owned()];
    for address in &rules.node_addresses {
        let family = if address.is_ipv4() { "ip" } else { "ip6" };
        let from_kubelet =
            format!("{family} saddr {address} tcp sport {}-{}", PROBE_SOURCE_PORTS.start(), PROBE_SOURCE_PORTS.end());
        lines.extend(rules.probe_ports.iter().map(|port| format!("{from_kubelet} tcp dport {port} return")));
    }
    if is_moved {
        lines.push(format!("iifname != \"lo\" tcp dport {} {verdict}", ports::INBOUND));
    }
    if !rules.inbound {
        return lines;
    }
    let render = |rule: &Rule| {
        let conditions = rule.matches.iter().map(|condition| nft::render_match(condition, Hook::NatPrerouting));
        let verdict = if rule.target == Target::Return { "return" } else { verdict };
        format!("{} {verdict}", Vec::from_iter(conditions).join(" "))
    };
    lines.extend(rules::inbound(&rules.settings, &[listener], Target::Redirect(listener)).iter().map(render));
    lines
}

fn guard(rules: &Rules, listener: u16) -> Vec<String> {
    const RESET: &str = "reject with tcp reset";
    let mut lines = inbound(rules, listener, RESET);
    if listener != ports::INBOUND {
        // The proxy would take this port for the application's, and dial itself without end.
        lines.insert(0, format!("tcp dport {listener} ct state new ct status & dnat == 0 {RESET}"));
    }
    lines
}

fn zones(rules: &Rules, from_proxy: &str) -> Vec<String> {
    // A flow of the proxy can have the addresses and ports of a redirected flow: a query to the same nameserver, or a dial
    // from the client's address. In one zone it would be redirected too.
    let mut lines = vec![format!("{from_proxy} {SET_ZONE}")];
    if rules.outbound.is_none() {
        // A resolver that keeps its socket would stay in its redirected flow for ever. In the other zone it gets a new one.
        lines.push(format!("udp dport {DNS_PORT} {SET_ZONE}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    fn enrolled() -> Rules {
        let options = ["--exclude-users=", "--exclude-groups=", "--exclude-inbound-ports=9"].map(String::from);
        Rules {
            settings: Settings::without_sidecar(&Options::parse(&options).unwrap(), vec![[10, 96, 0, 10].into()]),
            outbound: Some(ListenerPorts { outbound: 40001, dns: 40053 }),
            inbound: true,
            node_addresses: [[10, 0, 0, 1].into()].into(),
            probe_ports: [8080].into(),
        }
    }

    #[test]
    fn the_proxy_is_known_by_its_mark_and_has_no_port_but_the_inbound_one() {
        let text = Table::new(&enrolled(), ports::INBOUND).text;
        assert!(text.contains("meta mark & 0xfff == 0x539 return\n") && !text.contains("skuid"), "{text}");
        assert!(
            text.contains("udp dport 53 redirect to :40053\n") && text.contains("tcp redirect to :40001\n"),
            "{text}"
        );
        let expected = [
            UNLESS_SYN,
            "ip saddr 10.0.0.1 tcp sport 1-1023 tcp dport 8080 return",
            "iifname \"lo\" return",
            "tcp dport 15006 return",
            "tcp dport 9 return",
            "meta l4proto tcp drop",
        ];
        assert_eq!(inbound(&enrolled(), ports::INBOUND, "drop"), expected);
    }

    #[test]
    fn another_version_of_the_table_is_no_damage() {
        let table = Table::new(&enrolled(), ports::INBOUND);
        let moved =
            Table::new(&Rules { outbound: Some(ListenerPorts { outbound: 1, dns: 2 }), ..enrolled() }, ports::INBOUND);
        assert_eq!(table.compare_with(&table.text), Found::Same);
        assert_eq!(table.compare_with(&moved.text), Found::Other);
        assert_eq!(table.compare_with(&table.text.replace("tcp dport 9 return", "")), Found::Damaged);
        assert_eq!(table.compare_with("table inet isthmus {\n}\n"), Found::Damaged);
    }
}

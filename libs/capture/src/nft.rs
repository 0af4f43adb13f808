//! Renders the capture rules for nftables. `nft -f -` applies all of them or none, and replaces the previous ones.

use std::fmt::Write;

use crate::{
    rules::{Chain, Hook, Match, Rule, Target, Transport, chains, mark},
    settings::Settings,
};

/// The table of the rules. It contains nothing else.
pub(crate) const TABLE: &str = "inet isthmus";

/// The input for `nft -f -`.
#[must_use]
pub fn render(settings: &Settings) -> String {
    let mut text = format!("{}table {TABLE} {{\n", deletion(TABLE));
    for (number, chain) in chains(settings).iter().enumerate() {
        let separator = if number == 0 { "" } else { "\n" };
        // Writing to a string cannot fail.
        let _ = write!(text, "{separator}{}", render_chain(chain));
    }
    text.push_str("}\n");
    text
}

/// Returns true if the output of `nft list table` has as many rules as the settings, and the table is not switched off. nft
/// prints rules in a notation of its own, so their texts cannot be compared.
pub(crate) fn is_complete(settings: &Settings, listing: &str) -> bool {
    let expected: usize = chains(settings).iter().map(|chain| chain.rules.len()).sum();
    count_rules(listing) == expected
}

/// Counts the rules in the text of a table. A flag of the table, such as `dormant`, counts as one too.
pub(crate) fn count_rules(text: &str) -> usize {
    let is_frame = |line: &&str| ["table ", "chain ", "type ", "}"].iter().any(|start| line.starts_with(start));
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !is_frame(line)).count()
}

/// Returns the input that deletes a table, whether it exists or not.
pub(crate) fn deletion(table: &str) -> String {
    format!("table {table}\ndelete table {table}\n")
}

fn render_chain(chain: &Chain) -> String {
    let (name, hook) = match chain.hook {
        Hook::NatOutput => ("outbound", "type nat hook output priority -100"),
        Hook::NatPrerouting => ("inbound", "type nat hook prerouting priority -100"),
        Hook::ManglePrerouting => ("inbound", "type filter hook prerouting priority -150"),
        Hook::MangleOutput => ("answers", "type route hook output priority -150"),
    };
    let mut text = format!("\tchain {name} {{\n\t\t{hook}; policy accept;\n");
    for rule in &chain.rules {
        let _ = writeln!(text, "\t\t{}", render_rule(rule, chain.hook));
    }
    text.push_str("\t}\n");
    text
}

pub(crate) fn render_rule(rule: &Rule, hook: Hook) -> String {
    let mut parts: Vec<String> = rule.matches.iter().map(|condition| render_match(condition, hook)).collect();
    parts.push(match rule.target {
        Target::Return => "return".into(),
        Target::Redirect(port) => format!("redirect to :{port}"),
        Target::Tproxy(port) => format!("tproxy to :{port}"),
        Target::SaveMark => format!("ct mark set {}", mark()),
        Target::SetMark => format!("meta mark set {}", mark()),
    });
    parts.join(" ")
}

pub(crate) fn render_match(condition: &Match, hook: Hook) -> String {
    let interface = match hook {
        Hook::NatOutput | Hook::MangleOutput => "oifname",
        Hook::NatPrerouting | Hook::ManglePrerouting => "iifname",
    };
    let name = |transport: &Transport| match transport {
        Transport::Tcp => "tcp",
        Transport::Udp => "udp",
    };
    match condition {
        Match::User(user) => format!("meta skuid {user}"),
        Match::Group(group) => format!("meta skgid {group}"),
        Match::Loopback => format!("{interface} \"lo\""),
        Match::Interface(name) => format!("{interface} \"{name}\""),
        Match::Port(transport, port) => format!("{} dport {port}", name(transport)),
        Match::Protocol(transport) => format!("meta l4proto {}", name(transport)),
        Match::Destination(range) if range.is_ipv4() => format!("ip daddr {range}"),
        Match::Destination(range) => format!("ip6 daddr {range}"),
        Match::PacketMark => format!("meta mark {}", mark()),
        Match::ConnectionMark => format!("ct mark {}", mark()),
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::interception::{InterceptionMode, Selection};

    use super::*;
    use crate::settings::DnsCapture;

    #[test]
    fn by_default_all_traffic_is_redirected_except_the_sidecars_own() {
        let expected = "\
table inet isthmus
delete table inet isthmus
table inet isthmus {
	chain outbound {
		type nat hook output priority -100; policy accept;
		meta skuid 1337 return
		meta skgid 1337 return
		oifname \"lo\" return
		ip daddr 242.0.0.0/8 meta l4proto tcp redirect to :15001
		ip daddr 243.0.0.0/8 meta l4proto tcp redirect to :15001
		ip daddr 240.240.0.0/16 meta l4proto tcp redirect to :15001
		ip6 daddr fd49:7374:686d::/96 meta l4proto tcp redirect to :15001
		udp dport 53 redirect to :15053
		tcp dport 53 redirect to :15053
		meta l4proto tcp redirect to :15001
	}

	chain inbound {
		type nat hook prerouting priority -100; policy accept;
		iifname \"lo\" return
		tcp dport 15000 return
		tcp dport 15006 return
		tcp dport 15020 return
		tcp dport 15021 return
		tcp dport 15090 return
		meta l4proto tcp redirect to :15006
	}
}
";
        assert_eq!(render(&Settings::default()), expected);
    }

    #[test]
    fn each_exclusion_comes_before_what_it_excludes_from() {
        let settings = Settings {
            exclude_inbound: "9999".parse().unwrap(),
            inbound: Selection::Only("80".parse().unwrap()),
            outbound: "6379".parse().unwrap(),
            exclude_outbound: "3306".parse().unwrap(),
            ranges: Selection::Only("10.96.0.0/12,fd00::/8".parse().unwrap()),
            exclude_ranges: "10.96.7.7,fd00:7::/32".parse().unwrap(),
            exclude_interfaces: "eth1".parse().unwrap(),
            exclude_users: "0,1337".parse().unwrap(),
            exclude_groups: "".parse().unwrap(),
            ..Settings::default()
        };
        let text = render(&settings);
        let (outbound, inbound) = text.split_once("\n\n").unwrap();
        let expected = [
            "meta skuid 0 return",
            "meta skuid 1337 return",
            "oifname \"lo\" return",
            "ip daddr 242.0.0.0/8 meta l4proto tcp redirect to :15001",
            "ip daddr 243.0.0.0/8 meta l4proto tcp redirect to :15001",
            "ip daddr 240.240.0.0/16 meta l4proto tcp redirect to :15001",
            "ip6 daddr fd49:7374:686d::/96 meta l4proto tcp redirect to :15001",
            "oifname \"eth1\" return",
            "tcp dport 3306 return",
            "udp dport 53 redirect to :15053",
            "tcp dport 53 redirect to :15053",
            "tcp dport 6379 redirect to :15001",
            "ip daddr 10.96.7.7/32 return",
            "ip6 daddr fd00:7::/32 return",
            "ip daddr 10.96.0.0/12 meta l4proto tcp redirect to :15001",
            "ip6 daddr fd00::/8 meta l4proto tcp redirect to :15001",
        ];
        assert_eq!(outbound.lines().map(str::trim).skip(5).take(expected.len()).collect::<Vec<_>>(), expected);
        let inbound: Vec<_> = inbound.lines().map(str::trim).skip(2).collect();
        assert_eq!(inbound.first(), Some(&"iifname \"lo\" return"));
        assert_eq!(inbound.get(1), Some(&"iifname \"eth1\" return"));
        assert_eq!(inbound.get(7..9), Some(["tcp dport 9999 return", "tcp dport 80 redirect to :15006"].as_slice()));
        assert_eq!(inbound.get(9), Some(&"}"));
    }

    #[test]
    fn only_queries_to_the_pods_nameservers_are_redirected() {
        let dns =
            DnsCapture::Nameservers(["169.254.20.10", "fd00::a", "127.0.0.1"].map(|it| it.parse().unwrap()).into());
        let text = render(&Settings { dns: dns.clone(), ..Settings::default() });
        let expected = [
            "ip daddr 127.0.0.1/32 udp dport 53 redirect to :15053",
            "ip daddr 127.0.0.1/32 tcp dport 53 redirect to :15053",
            "oifname \"lo\" return",
            "ip daddr 242.0.0.0/8 meta l4proto tcp redirect to :15001",
            "ip daddr 243.0.0.0/8 meta l4proto tcp redirect to :15001",
            "ip daddr 240.240.0.0/16 meta l4proto tcp redirect to :15001",
            "ip6 daddr fd49:7374:686d::/96 meta l4proto tcp redirect to :15001",
            "ip daddr 169.254.20.10/32 udp dport 53 redirect to :15053",
            "ip daddr 169.254.20.10/32 tcp dport 53 redirect to :15053",
            "ip6 daddr fd00::a/128 udp dport 53 redirect to :15053",
            "ip6 daddr fd00::a/128 tcp dport 53 redirect to :15053",
            "meta l4proto tcp redirect to :15001",
        ];
        assert_eq!(text.lines().map(str::trim).skip(7).take(expected.len()).collect::<Vec<_>>(), expected);
        for dns in [dns, DnsCapture::All] {
            let excluded = Settings { dns, exclude_outbound: "53".parse().unwrap(), ..Settings::default() };
            assert!(!render(&excluded).contains("15053"), "port 53 is excluded");
        }
        assert!(!render(&Settings { dns: DnsCapture::Nothing, ..Settings::default() }).contains("15053"));
    }

    #[test]
    fn tproxy_keeps_addresses_and_routes_replies_to_client_addresses_back() {
        let text = render(&Settings { mode: InterceptionMode::Tproxy, ..Settings::default() });
        let save_mark = text.find("iifname \"lo\" meta mark 0x539 ct mark set 0x539").unwrap();
        assert!(save_mark < text.find("iifname \"lo\" return").unwrap(), "{text}");
        assert!(text.contains("meta l4proto tcp tproxy to :15006\n") && !text.contains("redirect to :15006"), "{text}");
        assert!(text.contains("ct mark 0x539 meta mark set 0x539"), "{text}");
    }
}

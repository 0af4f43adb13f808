//! Renders the capture rules for iptables, for kernels without nf_tables: one text each for IPv4 and IPv6.
//!
//! `iptables-restore --noflush` replaces the rules in Isthmus' own chains and keeps all others. A built-in chain gets only a
//! jump to them, which is added if it does not exist yet.

use std::fmt::Write;

use crate::{
    rules::{Chain, Hook, Match, Rule, Target, Transport, chains, mark},
    settings::Settings,
};

/// IPv4 or IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// `iptables-restore`.
    V4,
    /// `ip6tables-restore`.
    V6,
}

/// All possible jumps with their table, in the notation of `iptables-save`.
const JUMPS: [(&str, &str); 4] = [
    ("nat", "-A OUTPUT -j ISTHMUS_OUTBOUND"),
    ("nat", "-A PREROUTING -j ISTHMUS_INBOUND"),
    ("mangle", "-A PREROUTING -j ISTHMUS_INBOUND"),
    ("mangle", "-A OUTPUT -j ISTHMUS_ANSWERS"),
];

/// The rules that exist already.
#[derive(Clone, Debug, Default)]
pub struct ExistingRules {
    /// The output of `iptables-save`.
    pub iptables_save: String,
}

impl ExistingRules {
    /// Returns true if they have the jumps of the settings, and as many rules behind them.
    pub(crate) fn are_complete(&self, settings: &Settings, family: Family) -> bool {
        let expected = Self { iptables_save: render(settings, family, &Self::default()) };
        // A chain of another interception mode may remain without its jump.
        let count = |rules: &Self, table: &str, jump: &str| {
            let chain = format!("-A {} ", jump.rsplit(' ').next().unwrap_or_default());
            let lines = rules.table(table).into_iter().flat_map(str::lines);
            rules.contains(table, jump).then(|| lines.filter(|line| line.starts_with(&chain)).count())
        };
        JUMPS.into_iter().all(|(table, jump)| count(self, table, jump) == count(&expected, table, jump))
    }

    /// Returns true if the table has this line.
    fn contains(&self, table: &str, line: &str) -> bool {
        self.table(table).is_some_and(|text| has_line(text, line))
    }

    fn table(&self, name: &str) -> Option<&str> {
        self.iptables_save.split("COMMIT").find(|text| has_line(text, &format!("*{name}")))
    }
}

fn has_line(text: &str, line: &str) -> bool {
    text.lines().any(|other| other.trim() == line)
}

fn table_hook_chain(hook: Hook) -> (&'static str, &'static str, &'static str) {
    match hook {
        Hook::NatOutput => ("nat", "OUTPUT", "ISTHMUS_OUTBOUND"),
        Hook::NatPrerouting => ("nat", "PREROUTING", "ISTHMUS_INBOUND"),
        Hook::ManglePrerouting => ("mangle", "PREROUTING", "ISTHMUS_INBOUND"),
        Hook::MangleOutput => ("mangle", "OUTPUT", "ISTHMUS_ANSWERS"),
    }
}

/// The input for `iptables-restore --noflush` of this family.
#[must_use]
pub fn render(settings: &Settings, family: Family, existing: &ExistingRules) -> String {
    let chains = chains(settings);
    let mut text = String::new();
    for table in ["nat", "mangle"] {
        let _ = write!(text, "{}", render_table(table, &chains, family, existing));
    }
    text
}

/// The chains of a table. Jumps to chains that the settings no longer need are deleted.
fn render_table(table: &str, chains: &[Chain], family: Family, existing: &ExistingRules) -> String {
    let (mut declared, mut rules) = (String::new(), String::new());
    for chain in chains.iter().filter(|chain| table_hook_chain(chain.hook).0 == table) {
        let (_, hook, name) = table_hook_chain(chain.hook);
        let _ = writeln!(declared, ":{name} - [0:0]");
        for rule in chain.rules.iter().filter(|rule| is_of_family(rule, family)) {
            let _ = writeln!(rules, "-A {name} {}", render_rule(rule, chain.hook));
        }
        let jump = format!("-A {hook} -j {name}");
        if !existing.contains(table, &jump) {
            let _ = writeln!(rules, "{jump}");
        }
    }
    for (_, jump) in JUMPS.iter().filter(|(of, jump)| *of == table && existing.contains(table, jump)) {
        if !chains
            .iter()
            .any(|chain| table_hook_chain(chain.hook).0 == table && jump.ends_with(table_hook_chain(chain.hook).2))
        {
            let _ = writeln!(rules, "{}", jump.replacen("-A", "-D", 1));
        }
    }
    if declared.is_empty() && rules.is_empty() { String::new() } else { format!("*{table}\n{declared}{rules}COMMIT\n") }
}

fn is_of_family(rule: &Rule, family: Family) -> bool {
    rule.matches.iter().all(|condition| match condition {
        Match::Destination(range) => range.is_ipv4() == (family == Family::V4),
        _ => true,
    })
}

fn render_rule(rule: &Rule, hook: Hook) -> String {
    let mut parts: Vec<String> = rule.matches.iter().map(|condition| render_match(condition, hook)).collect();
    parts.push(match rule.target {
        Target::Return => "-j RETURN".into(),
        Target::Redirect(port) => format!("-j REDIRECT --to-ports {port}"),
        // TPROXY drops packets for sockets that are not transparent, such as responses to the pod's own connections. With
        // `--syn`, it only handles packets that open a connection; the others find their socket without it.
        Target::Tproxy(port) => format!("--syn -j TPROXY --on-port {port}"),
        Target::SaveMark => format!("-j CONNMARK --set-mark {}", mark()),
        Target::SetMark => format!("-j MARK --set-mark {}", mark()),
    });
    parts.join(" ")
}

fn render_match(condition: &Match, hook: Hook) -> String {
    let interface = match hook {
        Hook::NatOutput | Hook::MangleOutput => "-o",
        Hook::NatPrerouting | Hook::ManglePrerouting => "-i",
    };
    let name = |transport: &Transport| match transport {
        Transport::Tcp => "tcp",
        Transport::Udp => "udp",
    };
    match condition {
        Match::User(user) => format!("-m owner --uid-owner {user}"),
        Match::Group(group) => format!("-m owner --gid-owner {group}"),
        Match::Loopback => format!("{interface} lo"),
        Match::Interface(name) => format!("{interface} {name}"),
        Match::Port(transport, port) => format!("-p {} --dport {port}", name(transport)),
        Match::Protocol(transport) => format!("-p {}", name(transport)),
        Match::Destination(range) => format!("-d {range}"),
        Match::PacketMark => format!("-m mark --mark {}", mark()),
        Match::ConnectionMark => format!("-m connmark --mark {}", mark()),
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::interception::InterceptionMode;

    use super::*;
    use crate::settings::DnsCapture;

    #[test]
    fn each_family_gets_its_own_ranges_and_the_jump_is_written_once() {
        let exclude_ranges = "10.0.0.0/8,fd00::/8".parse().unwrap();
        let dns = DnsCapture::Nameservers(vec![[10, 96, 0, 10].into(), "fd00::a".parse().unwrap()]);
        let settings = Settings { exclude_ranges, dns, ..Settings::default() };
        let expected = "\
*nat
:ISTHMUS_OUTBOUND - [0:0]
:ISTHMUS_INBOUND - [0:0]
-A ISTHMUS_OUTBOUND -m owner --uid-owner 1337 -j RETURN
-A ISTHMUS_OUTBOUND -m owner --gid-owner 1337 -j RETURN
-A ISTHMUS_OUTBOUND -o lo -j RETURN
-A ISTHMUS_OUTBOUND -d fd49:7374:686d::/96 -p tcp -j REDIRECT --to-ports 15001
-A ISTHMUS_OUTBOUND -d fd00::a/128 -p udp --dport 53 -j REDIRECT --to-ports 15053
-A ISTHMUS_OUTBOUND -d fd00::a/128 -p tcp --dport 53 -j REDIRECT --to-ports 15053
-A ISTHMUS_OUTBOUND -d fd00::/8 -j RETURN
-A ISTHMUS_OUTBOUND -p tcp -j REDIRECT --to-ports 15001
-A OUTPUT -j ISTHMUS_OUTBOUND
-A ISTHMUS_INBOUND -i lo -j RETURN
-A ISTHMUS_INBOUND -p tcp --dport 15000 -j RETURN
-A ISTHMUS_INBOUND -p tcp --dport 15006 -j RETURN
-A ISTHMUS_INBOUND -p tcp --dport 15020 -j RETURN
-A ISTHMUS_INBOUND -p tcp --dport 15021 -j RETURN
-A ISTHMUS_INBOUND -p tcp --dport 15090 -j RETURN
-A ISTHMUS_INBOUND -p tcp -j REDIRECT --to-ports 15006
-A PREROUTING -j ISTHMUS_INBOUND
COMMIT
";
        assert_eq!(render(&settings, Family::V6, &ExistingRules::default()), expected);
        let existing = ExistingRules { iptables_save: format!("# made by\n{expected}") };
        let again = render(&settings, Family::V4, &existing);
        assert!(!again.contains("-A OUTPUT") && !again.contains("-A PREROUTING"), "{again}");
        assert!(again.contains("-d 10.0.0.0/8 -j RETURN") && !again.contains("fd00"), "{again}");
        assert!(again.contains("-d 10.96.0.10/32 -p udp --dport 53 -j REDIRECT --to-ports 15053"), "{again}");
        assert!(again.contains("-d 242.0.0.0/8 -p tcp -j REDIRECT --to-ports 15001"), "{again}");
        assert!(again.contains("-d 243.0.0.0/8 -p tcp -j REDIRECT --to-ports 15001"), "{again}");
    }

    #[test]
    fn changing_the_interception_mode_removes_the_jump_of_the_previous_one() {
        let existing =
            ExistingRules { iptables_save: render(&Settings::default(), Family::V4, &ExistingRules::default()) };
        let tproxy = render(&Settings { mode: InterceptionMode::Tproxy, ..Settings::default() }, Family::V4, &existing);
        let (nat, mangle) = tproxy.split_once("COMMIT").unwrap();
        assert!(nat.contains("-D PREROUTING -j ISTHMUS_INBOUND") && !nat.contains(":ISTHMUS_INBOUND"), "{tproxy}");
        assert!(mangle.contains("-A PREROUTING -j ISTHMUS_INBOUND"), "{tproxy}");
        assert!(mangle.contains("-p tcp --syn -j TPROXY --on-port 15006"), "{tproxy}");
    }
}

//! Which traffic of a pod is redirected.

use std::{fmt, net::IpAddr};

use isthmus_mesh::interception::{
    Cidr, InterceptionMode, InterfaceName, Item, List, Port, SIDECAR_ID, Selection, UnixId,
};

use crate::{error::Error, options::Options};

/// Which traffic of a pod goes through its sidecar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// How inbound connections are captured.
    pub mode: InterceptionMode,
    /// Captured inbound ports.
    pub inbound: Selection<Port>,
    /// Inbound ports that are excluded in addition to the sidecar's own.
    pub exclude_inbound: List<Port>,
    /// Outbound ports that are captured for every address.
    pub outbound: List<Port>,
    /// Excluded outbound ports. Port 53 also excludes DNS.
    pub exclude_outbound: List<Port>,
    /// Captured destinations.
    pub ranges: Selection<Cidr>,
    /// Excluded destinations.
    pub exclude_ranges: List<Cidr>,
    /// Interfaces that are excluded in both directions.
    pub exclude_interfaces: List<InterfaceName>,
    /// Users whose outbound traffic is excluded. They or the groups must include the sidecar's.
    pub exclude_users: List<UnixId>,
    /// Groups whose outbound traffic is excluded.
    pub exclude_groups: List<UnixId>,
    /// Captured DNS queries.
    pub dns: DnsCapture,
    /// True if the rules open the pod's [gate](crate::gate).
    pub opens_gate: bool,
}

/// Which DNS queries go to the sidecar. It answers names of the clusterset, and asks the pod's own nameservers for all
/// others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsCapture {
    /// None.
    Nothing,
    /// Those to the pod's own nameservers. Another server, which the application chose, gives other answers.
    Nameservers(Vec<IpAddr>),
    /// Those to every server, except on loopback.
    All,
}

impl Default for Settings {
    /// Captures everything except the sidecar's own traffic.
    fn default() -> Self {
        Self {
            mode: InterceptionMode::default(),
            inbound: Selection::All,
            exclude_inbound: List::default(),
            outbound: List::default(),
            exclude_outbound: List::default(),
            ranges: Selection::All,
            exclude_ranges: List::default(),
            exclude_interfaces: List::default(),
            exclude_users: List::from_iter([SIDECAR_ID]),
            exclude_groups: List::from_iter([SIDECAR_ID]),
            dns: DnsCapture::All,
            opens_gate: false,
        }
    }
}

impl Settings {
    /// Returns the settings from the options, for a pod with these nameservers.
    ///
    /// # Errors
    /// [`Error::NobodyExcluded`].
    pub fn new(args: &Options, nameservers: Vec<IpAddr>) -> Result<Self, Error> {
        if args.exclude_users.0.is_empty() && args.exclude_groups.0.is_empty() {
            return Err(Error::NobodyExcluded);
        }
        Ok(Self::without_sidecar(args, nameservers))
    }

    /// Returns the settings of an ambient pod. It need not exclude any user, because its proxy is known by a mark.
    #[must_use]
    pub fn without_sidecar(args: &Options, nameservers: Vec<IpAddr>) -> Self {
        Self {
            mode: args.interception_mode,
            inbound: args.include_inbound_ports.clone(),
            exclude_inbound: args.exclude_inbound_ports.clone(),
            outbound: args.include_outbound_ports.clone(),
            exclude_outbound: args.exclude_outbound_ports.clone(),
            ranges: args.include_outbound_ip_ranges.clone(),
            exclude_ranges: args.exclude_outbound_ip_ranges.clone(),
            exclude_interfaces: args.exclude_interfaces.clone(),
            exclude_users: args.exclude_users.clone(),
            exclude_groups: args.exclude_groups.clone(),
            dns: match (args.no_dns, args.capture_all_dns) {
                (true, _) => DnsCapture::Nothing,
                (false, true) => DnsCapture::All,
                (false, false) => DnsCapture::Nameservers(nameservers),
            },
            opens_gate: false,
        }
    }
}

impl fmt::Display for Settings {
    /// Describes the rules in one line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "outbound {}", describe_tcp(&self.ranges, "TCP to the clusterset"))?;
        match &self.dns {
            DnsCapture::Nothing => {}
            DnsCapture::All => f.write_str(", DNS")?,
            DnsCapture::Nameservers(servers) => {
                write!(f, ", DNS to {}", servers.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(","))?;
            }
        }
        write!(f, "; inbound {} ({})", describe_tcp(&self.inbound, "nothing"), self.mode)?;
        for (direction, ports) in [("outbound", &self.exclude_outbound), ("inbound", &self.exclude_inbound)] {
            if !ports.0.is_empty() {
                write!(f, "; excluded {direction} {ports}")?;
            }
        }
        Ok(())
    }
}

fn describe_tcp<T: Item>(selection: &Selection<T>, none: &str) -> String {
    match selection {
        Selection::All => "all TCP".to_owned(),
        Selection::Only(List(items)) if items.is_empty() => none.to_owned(),
        Selection::Only(list) => format!("TCP to {list}"),
    }
}

#[cfg(test)]
mod tests {
    use isthmus_inject::{Values, inject};
    use serde_json::{Value, json};

    use super::*;
    use crate::nft;

    /// Passes an annotation through injection, and its `isthmus capture` options through this parser.
    fn from_annotation(annotation: &str, value: &str) -> Settings {
        let values = Values::new("mesh.example".parse().unwrap(), "us-east".parse().unwrap());
        let pod = json!({ "metadata": { "annotations": { (annotation): value } }, "spec": { "containers": [{ "name": "a" }] } });
        let injected = inject(&pod, &values).unwrap_or_else(|error| panic!("{annotation}: {value:?}: {error}")).pod;
        let arguments = injected["spec"]["initContainers"][0]["args"].as_array().unwrap().iter();
        let options: Vec<_> = arguments.skip(1).map(|argument: &Value| argument.as_str().unwrap().to_owned()).collect();
        let arguments = Options::parse(&options).unwrap_or_else(|error| panic!("{annotation}: {value:?}: {error}"));
        Settings::new(&arguments, vec![[10, 96, 0, 10].into()]).unwrap()
    }

    #[test]
    fn the_summary_describes_the_rules() {
        let settings = Settings { exclude_outbound: "3306".parse().unwrap(), ..Settings::default() };
        assert_eq!(settings.to_string(), "outbound all TCP, DNS; inbound all TCP (REDIRECT); excluded outbound 3306");
        let none = Settings { ranges: Selection::Only(List::default()), ..Settings::default() };
        assert!(none.to_string().contains("outbound TCP to the clusterset, DNS"));
        let dns = DnsCapture::Nameservers(vec![[10, 96, 0, 10].into(), "fd00::a".parse().unwrap()]);
        assert!(Settings { dns, ..none }.to_string().contains(", DNS to 10.96.0.10,fd00::a; inbound"));
    }

    #[test]
    fn annotations_have_the_same_effect_as_the_options() {
        let (in_ports, out_ports) =
            ("traffic.sidecar.istio.io/includeInboundPorts", "traffic.sidecar.istio.io/includeOutboundPorts");
        for (annotation, value, rules) in [
            (in_ports, " 80 , 443,", &["tcp dport 80 redirect to :15006", "tcp dport 443 redirect to :15006"][..]),
            (in_ports, "80,,443", &["tcp dport 80 redirect to :15006", "tcp dport 443 redirect to :15006"]),
            (in_ports, "*", &["meta l4proto tcp redirect to :15006"]),
            (out_ports, "+6379", &["tcp dport 6379 redirect to :15001"]),
            ("traffic.sidecar.istio.io/excludeInboundPorts", "65535", &["tcp dport 65535 return"]),
            ("traffic.sidecar.istio.io/excludeOutboundPorts", "1,01", &["tcp dport 1 return"]),
            ("traffic.sidecar.istio.io/includeOutboundIPRanges", " * ", &["meta l4proto tcp redirect to :15001"]),
            (
                "traffic.sidecar.istio.io/includeOutboundIPRanges",
                "10.1.2.3/8",
                &["ip daddr 10.0.0.0/8 meta l4proto tcp redirect"],
            ),
            ("traffic.sidecar.istio.io/includeOutboundIPRanges", "::/0", &["ip6 daddr ::/0 meta l4proto tcp redirect"]),
            (
                "traffic.sidecar.istio.io/excludeOutboundIPRanges",
                "10.9.9.9, fd00::1/64",
                &["ip daddr 10.9.9.9/32 return", "ip6 daddr fd00::/64 return"],
            ),
            (
                "traffic.sidecar.istio.io/excludeInterfaces",
                "eth1,net1.7@x",
                &["oifname \"net1.7@x\" return", "iifname \"eth1\" return"],
            ),
            (
                "isthmus.dev/excludeOutboundUsers",
                "0,4294967295",
                &["meta skuid 0 return", "meta skuid 4294967295 return", "meta skuid 1337 return"],
            ),
            ("isthmus.dev/excludeOutboundGroups", "7", &["meta skgid 7 return", "meta skgid 1337 return"]),
            ("sidecar.istio.io/interceptionMode", "TPROXY", &["meta l4proto tcp tproxy to :15006"]),
            ("isthmus.dev/captureAllDNS", "false", &["ip daddr 10.96.0.10/32 udp dport 53 redirect to :15053"]),
            ("isthmus.dev/captureAllDNS", "true", &["\t\tudp dport 53 redirect to :15053"]),
        ] {
            let text = nft::render(&from_annotation(annotation, value));
            assert!(rules.iter().all(|rule| text.contains(rule)), "{annotation}: {value:?}: {text}");
        }
        let empty = nft::render(&from_annotation(in_ports, ""));
        assert!(!empty.contains("redirect to :15006"), "{empty}");
        let empty = nft::render(&from_annotation("traffic.sidecar.istio.io/includeOutboundIPRanges", ""));
        assert!(!empty.contains("meta l4proto tcp redirect to :15001\n\t}"), "{empty}");
    }
}

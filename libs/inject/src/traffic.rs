//! The traffic that a sidecar captures, in the terms of Istio's `traffic.sidecar.istio.io` annotations, and the
//! arguments for `isthmus capture`.

use std::{collections::BTreeSet, fmt, str::FromStr};

use isthmus_mesh::{
    interception::{Cidr, InterceptionMode, InterfaceName, List, OptionalMode, Port, SIDECAR_ID, Selection, UnixId},
    model::CapturedPorts,
    ports,
};
use serde::{Deserialize, Serialize};

use crate::annotation::{Annotations, Bool, Key};

/// The captured traffic. The default is everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct CaptureRules {
    /// How connections reach the sidecar.
    pub interception_mode: OptionalMode,
    /// The captured ports of the application.
    pub include_inbound_ports: Selection<Port>,
    /// Ports of the application that are not captured.
    pub exclude_inbound_ports: List<Port>,
    /// Destination ports that are captured even if the address is not.
    pub include_outbound_ports: List<Port>,
    /// Destination ports that are not captured.
    pub exclude_outbound_ports: List<Port>,
    /// Captured destination addresses.
    #[serde(rename = "includeOutboundIPRanges")]
    pub include_outbound_ranges: Selection<Cidr>,
    /// Destination addresses that are not captured.
    #[serde(rename = "excludeOutboundIPRanges")]
    pub exclude_outbound_ranges: List<Cidr>,
    /// Network interfaces whose traffic is not captured.
    pub exclude_interfaces: List<InterfaceName>,
    /// Users whose connections are not captured.
    pub exclude_outbound_users: List<UnixId>,
    /// Groups whose connections are not captured.
    pub exclude_outbound_groups: List<UnixId>,
    /// True if DNS queries to every server are captured, and not only those to the pod's own nameservers.
    #[serde(rename = "captureAllDNS")]
    pub capture_all_dns: bool,
}

const MODE: Key = Key::sidecar("interceptionMode");
/// The annotation for [`CaptureRules::include_inbound_ports`].
pub const INCLUDE_INBOUND: Key = Key::traffic("includeInboundPorts");
/// The annotation for [`CaptureRules::exclude_inbound_ports`].
pub const EXCLUDE_INBOUND: Key = Key::traffic("excludeInboundPorts");
const INCLUDE_OUTBOUND: Key = Key::traffic("includeOutboundPorts");
const EXCLUDE_OUTBOUND: Key = Key::traffic("excludeOutboundPorts");
const INCLUDE_RANGES: Key = Key::traffic("includeOutboundIPRanges");
const EXCLUDE_RANGES: Key = Key::traffic("excludeOutboundIPRanges");
const EXCLUDE_INTERFACES: Key = Key::traffic("excludeInterfaces");
/// Istio has no annotation for users and groups.
const EXCLUDE_USERS: Key = Key::isthmus("excludeOutboundUsers");
const EXCLUDE_GROUPS: Key = Key::isthmus("excludeOutboundGroups");
/// Istio has it as an option of `istio-iptables`.
const CAPTURE_ALL_DNS: Key = Key::isthmus("captureAllDNS");

impl CaptureRules {
    /// Returns the rules from a pod's annotations, with `values` as defaults. An invalid annotation captures all that it
    /// could have meant, which may be more than `values` do.
    pub(crate) fn from_annotations(annotations: &mut Annotations<'_>, values: &Self) -> Self {
        fn or<T: FromStr<Err: fmt::Display> + Clone + Default>(
            annotations: &mut Annotations<'_>,
            key: Key,
            value: &T,
        ) -> T {
            annotations
                .read(key)
                .unwrap_or_else(|| if annotations.is_invalid(key) { T::default() } else { value.clone() })
        }
        let mut rules = Self {
            interception_mode: or(annotations, MODE, &values.interception_mode),
            include_inbound_ports: or(annotations, INCLUDE_INBOUND, &values.include_inbound_ports),
            exclude_inbound_ports: or(annotations, EXCLUDE_INBOUND, &values.exclude_inbound_ports),
            include_outbound_ports: or(annotations, INCLUDE_OUTBOUND, &values.include_outbound_ports),
            exclude_outbound_ports: or(annotations, EXCLUDE_OUTBOUND, &values.exclude_outbound_ports),
            include_outbound_ranges: or(annotations, INCLUDE_RANGES, &values.include_outbound_ranges),
            exclude_outbound_ranges: or(annotations, EXCLUDE_RANGES, &values.exclude_outbound_ranges),
            exclude_interfaces: or(annotations, EXCLUDE_INTERFACES, &values.exclude_interfaces),
            exclude_outbound_users: or(annotations, EXCLUDE_USERS, &values.exclude_outbound_users),
            exclude_outbound_groups: or(annotations, EXCLUDE_GROUPS, &values.exclude_outbound_groups),
            capture_all_dns: annotations.read(CAPTURE_ALL_DNS).map_or(values.capture_all_dns, |Bool(all)| all),
        };
        // These ports are exceptions from the excluded addresses, and the list has no way to say "all".
        if annotations.is_invalid(INCLUDE_OUTBOUND) {
            rules.include_outbound_ranges = Selection::All;
            rules.exclude_outbound_ranges = List::default();
        }
        rules
    }

    /// Adds the port of HBONE to a list of captured ports, if Istio's ambient mode calls the pod.
    pub(crate) fn with_hbone(mut self, is_called_by_hbone: bool) -> Self {
        if is_called_by_hbone && let Selection::Only(ports) = &mut self.include_inbound_ports {
            ports.0.extend(Port::new(ports::HBONE));
        }
        self
    }

    /// Returns the captured ports of the application. `None`: nothing is captured.
    pub(crate) fn captured_ports(&self) -> Option<CapturedPorts> {
        let numbers = |list: &List<Port>| -> BTreeSet<u16> { list.0.iter().map(|port| port.get()).collect() };
        let excluded = numbers(&self.exclude_inbound_ports);
        self.interception_mode.0.map(|_| match &self.include_inbound_ports {
            Selection::All => CapturedPorts::AllExcept(excluded),
            Selection::Only(included) => CapturedPorts::Only(&numbers(included) - &excluded),
        })
    }

    /// Returns the arguments for `isthmus capture`. Defaults are left out.
    #[must_use]
    pub fn to_args(&self) -> Vec<String> {
        self.args_excluding(with_proxy_uid)
    }

    /// Returns the arguments for a pod without a sidecar, in which the sidecar's user and group are like any other.
    pub(crate) fn to_ambient_args(&self) -> Vec<String> {
        self.args_excluding(|ids| Some(ids.to_string()))
    }

    /// `excluded` returns the value of the option for a list of users or groups.
    fn args_excluding(&self, excluded: fn(&List<UnixId>) -> Option<String>) -> Vec<String> {
        let mode = (self.interception_mode.0 == Some(InterceptionMode::Tproxy)).then(|| "TPROXY".to_owned());
        let options = [
            ("interception-mode", mode),
            ("include-inbound-ports", self.include_inbound_ports.to_arg()),
            ("exclude-inbound-ports", self.exclude_inbound_ports.to_arg()),
            ("include-outbound-ports", self.include_outbound_ports.to_arg()),
            ("exclude-outbound-ports", self.exclude_outbound_ports.to_arg()),
            ("include-outbound-ip-ranges", self.include_outbound_ranges.to_arg()),
            ("exclude-outbound-ip-ranges", self.exclude_outbound_ranges.to_arg()),
            ("exclude-interfaces", self.exclude_interfaces.to_arg()),
            ("exclude-users", excluded(&self.exclude_outbound_users)),
            ("exclude-groups", excluded(&self.exclude_outbound_groups)),
        ];
        let options = options.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value?)));
        options.chain(self.capture_all_dns.then(|| "--capture-all-dns".to_owned())).collect()
    }
}

/// Adds the sidecar's own user or group, which is never captured: a given list replaces the default, which is only that
/// one.
fn with_proxy_uid(ids: &List<UnixId>) -> Option<String> {
    ids.to_arg().map(|ids_text| format!("{SIDECAR_ID},{ids_text}"))
}

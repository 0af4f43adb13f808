//! Combines the annotations of an ambient pod with the operator's values. The annotations for capture are those of a
//! sidecar, and Istio's for ambient mode.

use isthmus_mesh::{
    interception::{InterceptionMode, InterfaceName, List, OptionalMode, Selection},
    model::{CapturedPorts, node_pod},
};

use super::profile::{BYPASS_INBOUND, DNS_CAPTURE, Profile, VIRTUAL_INTERFACES};
use crate::{
    annotation::{Annotations, Bool},
    dns,
    settings::{CONCURRENCY, WorkerCount, captured_ports},
    traffic::CaptureRules,
    values::Values,
};

const NO_DNS: &str = "--no-dns";

/// The settings of an ambient pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The options of `isthmus capture`. They always list the excluded users and groups, because the default there is the
    /// sidecar's, and an application without a sidecar may run as that user.
    pub options: Vec<String>,
    /// The ports at which other proxies may call the pod's address. `None`: they may call only its services.
    pub captured_ports: Option<CapturedPorts>,
    /// The number of worker threads; `None`: the node proxy's default.
    pub concurrency: Option<u16>,
    /// Settings that are not supported, in a sentence each.
    pub warnings: Vec<String>,
    /// The invalid labels and annotations, in a sentence each. None of them exempts any traffic from capture.
    pub mistakes: Vec<String>,
}

impl Settings {
    /// Reads the annotations of a pod.
    pub(super) fn from_profile(profile: &Profile, values: &Values) -> Self {
        let mut annotations = Annotations::from_map(&profile.annotations);
        let mut rules =
            CaptureRules::from_annotations(&mut annotations, &values.proxy.traffic).with_hbone(values.accepts_hbone());
        // There is one way to capture an ambient pod, and the application sees the client's address with it.
        rules.interception_mode = OptionalMode(Some(InterceptionMode::Redirect));
        if annotations.read_named(BYPASS_INBOUND) == Some(Bool(true)) {
            rules.include_inbound_ports = Selection::Only(List::default());
        }
        if let Some(List(interfaces)) = annotations.read_named::<List<InterfaceName>>(VIRTUAL_INTERFACES) {
            // The outbound listener is on loopback, where forwarded packets cannot be redirected to. Without the exclusion
            // they would be taken for inbound connections, and fail.
            rules.exclude_interfaces.0.extend(interfaces);
            annotations.warnings.push(format!(
                "annotation {VIRTUAL_INTERFACES}: the traffic of these interfaces is not captured, and leaves the pod \
                 without mutual TLS"
            ));
        }
        let by_istio = annotations.read_named::<Bool>(DNS_CAPTURE);
        let wants_dns = annotations.read::<Bool>(dns::CAPTURE).or(by_istio).is_none_or(|switch| switch.0);
        // The node proxy does not know the nameservers of its node, so it could not pass such queries on.
        let captures_dns = wants_dns && !profile.has_nameservers_of_node;
        rules.capture_all_dns &= captures_dns;
        let concurrency = annotations.read::<WorkerCount>(CONCURRENCY).map(|threads| threads.0);
        let captured_ports = captured_ports(&rules, &mut annotations.warnings);
        let mut options = rules.to_ambient_args();
        options.extend((!captures_dns).then(|| NO_DNS.to_owned()));
        let mistakes = annotations.errors.iter().map(ToString::to_string).collect();
        Self { options, captured_ports, concurrency, warnings: annotations.warnings, mistakes }
    }

    /// Drops the lists of included and excluded traffic.
    pub(super) fn capture_everything(&mut self) {
        let rules = CaptureRules::default();
        self.options.retain(|option| option == NO_DNS);
        self.options.extend(rules.to_ambient_args());
        self.captured_ports = rules.captured_ports();
    }

    /// Returns true if an agent accepts the options.
    pub(super) fn is_within_limit(&self) -> bool {
        node_pod::are_within_limit(&self.options)
    }
}

//! Hosts that have neither a Service nor a ServiceEntry, and that a VirtualService routes for sidecars.
//!
//! As in Istio, such a host exists for HTTP on port 80, and on the HTTP ports of the other hosts of the VirtualService. It
//! has no endpoints, so no route can lead to it.

use std::{collections::BTreeSet, net::IpAddr};

use isthmus_mesh::{
    internal::fair_share,
    model::HostDefinition,
    name::ServiceName,
    statement::{Port, Protocol},
};

use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{
            hosts::{resolve_host, unknown_service},
            located::Located,
        },
        routing::{added_ports::http_port, precedence::precedence},
    },
    resource::{Body, istio::VirtualServiceSpec},
};

/// The most VirtualServices that make one host known.
const MAX_DEFINITIONS: usize = 1024;
/// The hosts at the start of a VirtualService whose ports count. Each host depends on them, so without a limit the work
/// would grow with the square of the hosts.
const MAX_SIBLINGS: usize = 32;

/// What VirtualServices say about a host that nothing else defines.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RoutedHost {
    /// Empty: the name is not such a host. They have no ports yet.
    pub(crate) definitions: Vec<HostDefinition>,
    /// The other hosts of those VirtualServices.
    pub(crate) siblings: BTreeSet<ServiceName>,
    pub(crate) findings: Vec<Finding>,
}

impl RoutedHost {
    /// `objects` are those for a name that has no Service and no ServiceEntry.
    pub(crate) fn new(name: &ServiceName, objects: &[Located]) -> Self {
        let host = format!("{}.{}", name.name(), name.namespace());
        let mut objects: Vec<_> = objects.iter().collect();
        objects.sort_by_key(|located| precedence(located));
        let mut routed = Self::default();
        let defines = |located: &Located| matches!(&located.object.body, Body::VirtualService(spec) if makes_known(located, spec, name, &host));
        let sizes = objects.iter().map(|located| (located.namespace(), usize::from(defines(located))));
        let admitted = fair_share::admit(sizes, MAX_DEFINITIONS);
        for (located, fits) in objects.into_iter().zip(admitted) {
            match &located.object.body {
                Body::VirtualService(spec) if fits && defines(located) => {
                    routed.add(located, spec, &host);
                }
                Body::VirtualService(_) => routed.report_unknown(located, "spec.hosts", name),
                Body::DestinationRule(_) => routed.report_unknown(located, "spec.host", name),
                _ => {}
            }
        }
        routed.siblings.remove(name);
        // A wildcard may be meant for the hosts of ServiceEntries that it covers.
        if name.name() == "*" {
            routed.findings.clear();
        }
        routed
    }

    fn add(&mut self, located: &Located, spec: &VirtualServiceSpec, host: &str) {
        let namespace = located.namespace();
        let is_for_all = spec.export_to.iter().any(|name| name == "*");
        let export_to = spec.export_to.iter().map(|name| if name == "." { namespace } else { name.as_str() });
        self.definitions.push(HostDefinition {
            host: host.to_owned(),
            namespace: namespace.to_owned(),
            export_to: export_to.filter(|_| !is_for_all).map(str::to_owned).collect(),
            routes_only: true,
            ..HostDefinition::default()
        });
        self.siblings.extend(spec.hosts.iter().take(MAX_SIBLINGS).filter_map(|one| resolve_host(one, namespace).ok()));
        if !spec.tls.is_empty() || !spec.tcp.is_empty() {
            let reason = format!("sidecars apply only its http rules to {host}; for the others, add a ServiceEntry");
            self.findings.push(located.finding(Kind::Unsupported, "spec.hosts", reason));
        }
    }

    fn report_unknown(&mut self, located: &Located, field: &str, name: &ServiceName) {
        self.findings.push(located.finding(Kind::NoService, field, unknown_service(name)));
    }

    /// Returns the ports of the host. `ports_of` returns those of another service.
    pub(crate) fn ports<'a>(&self, ports_of: impl Fn(&ServiceName) -> &'a [Port]) -> Vec<Port> {
        let may_be_http = |port: &&Port| !matches!(port.protocol, Protocol::Tcp | Protocol::Tls);
        let of_siblings = self.siblings.iter().flat_map(ports_of).filter(may_be_http).cloned();
        let mut numbers = BTreeSet::new();
        std::iter::once(http_port()).chain(of_siblings).filter(|port| numbers.insert(port.port)).collect()
    }
}

/// Returns true if a VirtualService makes a host known to sidecars.
fn makes_known(located: &Located, spec: &VirtualServiceSpec, name: &ServiceName, host: &str) -> bool {
    let is_host = |written: &str| written.trim_end_matches('.').eq_ignore_ascii_case(host);
    // The other spellings are those of a Service, which is missing. So is `name.namespace` with the object's own namespace.
    let is_outside_name = spec.hosts.iter().any(|written| is_host(written))
        && name.namespace() != located.namespace()
        && host.parse::<IpAddr>().is_err();
    // Requests that are routed to the host itself need a ServiceEntry. Until there is one, they pass as unknown.
    let mut destinations = spec.http.iter().flat_map(|rule| &rule.route);
    is_outside_name && !spec.http.is_empty() && !destinations.any(|to| is_host(&to.destination.host))
}

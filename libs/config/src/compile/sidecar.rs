//! Compiles Sidecar objects and the mesh's `outboundTrafficPolicy`. A workload follows the oldest Sidecar of its namespace
//! that selects it, else the one without a selector, else that of the root namespace.

mod inbound;
mod pools;

use std::collections::BTreeMap;

use isthmus_mesh::model::{EgressHost, EgressListener, Resource, SidecarScope, Sidecars};

use super::{
    finding::{Finding, Kind},
    ingress::credentials::Secrets,
    inputs::{
        located::Located,
        mesh_config::mesh_config,
        namespace_limits::MAX_SIDECARS,
        root_namespaces::{RootNamespaces, why_not_default},
        workloads::selects,
    },
    routing::precedence::{Owners, claim, precedence},
    shared_sources::{SharedOutput, SharedSources},
};
use crate::resource::{
    Body,
    istio::sidecar::{CaptureMode, OutboundMode, SidecarSpec},
};

/// The values of `bind` that ask for no address of their own.
const ANY_ADDRESS: [&str; 3] = ["", "0.0.0.0", "::"];

type Entry<'a> = (&'a Located, &'a SidecarSpec);

pub(crate) fn compile(sources: &SharedSources<'_>, output: &mut SharedOutput) {
    let config = mesh_config(sources.objects, &mut vec![]).unwrap_or(&sources.local_cluster.mesh_config);
    let mode = config.outbound_traffic_policy.map_or(OutboundMode::AllowAny, |policy| policy.mode);
    let of_config = (mode == OutboundMode::RegistryOnly).then(|| SidecarScope {
        origin: "meshConfig".into(),
        registry_only: true,
        ..SidecarScope::default()
    });
    let mut namespaces = BTreeMap::<&str, Vec<Entry<'_>>>::new();
    for located in sources.objects.shared() {
        if let Body::Sidecar(spec) = &located.object.body {
            namespaces.entry(located.namespace()).or_default().push((located, spec));
            output.findings.extend(unsupported(located, spec));
        }
    }
    let secrets = Secrets::new(sources);
    let roots = RootNamespaces::new(config);
    let mut defaults = BTreeMap::new();
    for (&namespace, entries) in &mut namespaces {
        let mut stand_ins: Vec<_> = entries.extract_if(.., |(located, _)| located.object.source.is_partial).collect();
        // Under ALLOW_ANY a hidden service is still reached, only without the mesh.
        stand_ins.retain(|(located, spec)| scope(located, spec, mode).registry_only);
        keep_effective(entries, &mut output.findings);
        let mut scopes = vec![];
        for &(located, spec) in entries.iter() {
            let ingress = inbound::listeners(located, spec, &secrets, output);
            if let Some(pools) = pools::compile(located, spec, &mut output.findings) {
                output.inbound_pools.insert(located.describe(), pools);
            }
            scopes.push((located, SidecarScope { ingress, ..scope(located, spec, mode) }));
        }
        close_egress(&stand_ins, &mut scopes);
        if roots.contains(namespace)
            && let Some((located, scope)) = scopes.last()
            && scope.selector.is_empty()
        {
            defaults.insert(roots.rank(namespace), (*located, scope.clone()));
        }
        let scopes = scopes.into_iter().map(|(_, scope)| scope).collect();
        output.resources.push(Resource::Sidecars(Sidecars { namespace: Some(namespace.into()), scopes }));
        entries.retain(|(_, spec)| !spec.workload_selector.labels.is_empty());
    }
    let default = first_default(defaults.into_values(), &mut output.findings).or(of_config);
    output.resources.extend(default.map(|scope| Resource::Sidecars(Sidecars { namespace: None, scopes: vec![scope] })));
    namespaces.retain(|_, selective| selective.len() > 1);
    if !namespaces.is_empty() {
        report_overlaps(sources, &namespaces, &mut output.findings);
    }
}

/// Hides all hosts from the workloads of Sidecars that cannot be used. The inbound listeners of valid objects stay.
fn close_egress<'a>(stand_ins: &[Entry<'a>], scopes: &mut Vec<(&'a Located, SidecarScope)>) {
    for (count, &(located, spec)) in stand_ins.iter().take(MAX_SIDECARS + 1).enumerate() {
        // The default of the namespace stands for all that do not fit.
        let selector = if count < MAX_SIDECARS { spec.workload_selector.labels.clone() } else { BTreeMap::new() };
        let mut closed = SidecarScope {
            origin: format!("{}, which is refused", located.describe()),
            selector,
            egress: vec![EgressListener::default()],
            registry_only: true,
            ingress: vec![],
        };
        match scopes.iter_mut().find(|(_, other)| other.selector == closed.selector) {
            Some((_, other)) => {
                closed.ingress = std::mem::take(&mut other.ingress);
                *other = closed;
            }
            None => scopes.push((located, closed)),
        }
    }
    scopes.sort_by_key(|(_, scope)| scope.selector.is_empty());
}

/// Returns the first of the root namespaces' defaults, and reports the other one.
fn first_default<'a>(
    mut defaults: impl Iterator<Item = (&'a Located, SidecarScope)>,
    findings: &mut Vec<Finding>,
) -> Option<SidecarScope> {
    let (first, scope) = defaults.next()?;
    for (located, _) in defaults {
        let reason = why_not_default(&first.describe(), located.namespace());
        findings.push(located.finding(Kind::TakesPrecedence, "metadata.namespace", reason));
    }
    Some(scope)
}

/// Puts the objects of a namespace in the order in which they apply, and drops those that never can.
fn keep_effective(entries: &mut Vec<Entry<'_>>, findings: &mut Vec<Finding>) {
    entries.sort_by_key(|(located, _)| precedence(located));
    let mut owners = Owners::new();
    entries.retain(|(located, spec)| {
        let (what, field) = match &spec.workload_selector.labels {
            labels if labels.is_empty() => ("is the default of the namespace".into(), "spec"),
            labels => (format!("selects {labels:?}"), "spec.workloadSelector"),
        };
        let lost = claim(&mut owners, located, what, field.into(), Kind::Conflicted, findings);
        findings.extend(lost.clone());
        lost.is_none()
    });
    entries.sort_by_key(|(_, spec)| spec.workload_selector.labels.is_empty());
}

/// Reports objects with different selectors that select the same workload.
fn report_overlaps(sources: &SharedSources<'_>, all: &BTreeMap<&str, Vec<Entry<'_>>>, findings: &mut Vec<Finding>) {
    for (namespace, entries) in all {
        let selectors = entries.iter().map(|(_, spec)| spec.workload_selector.labels.clone()).collect();
        for workload in sources.contested_workloads(namespace, selectors) {
            let mut owners = Owners::new();
            let selecting =
                entries.iter().filter(|(_, spec)| selects(&spec.workload_selector.labels, &workload.labels));
            for (located, _) in selecting {
                let what = "sets the scope".into();
                let field = "spec.workloadSelector".into();
                let lost = claim(&mut owners, located, what, field, Kind::TakesPrecedence, findings);
                findings.extend(lost);
            }
        }
    }
}

fn scope(located: &Located, spec: &SidecarSpec, mesh_mode: OutboundMode) -> SidecarScope {
    let egress = spec.egress.iter().map(|listener| EgressListener {
        port: listener.port.as_ref().map(|port| port.number),
        hosts: listener.hosts.iter().filter_map(|text| egress_host(text)).collect(),
    });
    let mode = spec.outbound_traffic_policy.as_ref().map_or(mesh_mode, |policy| policy.mode);
    SidecarScope {
        origin: located.describe(),
        selector: spec.workload_selector.labels.clone(),
        egress: egress.collect(),
        registry_only: mode == OutboundMode::RegistryOnly,
        ingress: vec![],
    }
}

/// `~` before the namespace excludes the hosts, and alone it does so in all namespaces.
fn egress_host(text: &str) -> Option<EgressHost> {
    let (namespace, host) = text.split_once('/')?;
    let exclude = namespace.starts_with('~');
    let namespace = if namespace == "~" { "*" } else { namespace.trim_start_matches('~') };
    Some(EgressHost { namespace: namespace.into(), host: host.to_ascii_lowercase(), exclude })
}

fn unsupported(located: &Located, spec: &SidecarSpec) -> Vec<Finding> {
    let mut findings = vec![];
    let mut report = |is_set: bool, field: &str, instead: &str| {
        let reason = || format!("it is not supported, so {instead}");
        findings.extend(is_set.then(|| located.finding(Kind::Unsupported, format!("spec.{field}"), reason())));
    };
    for (index, listener) in spec.ingress.iter().enumerate() {
        let instead = "no further port is opened; clients reach this one at the address of the workload";
        report(!ANY_ADDRESS.contains(&listener.bind.as_str()), &format!("ingress[{index}].bind"), instead);
        report(listener.capture_mode == CaptureMode::None, &format!("ingress[{index}].captureMode"), instead);
        let instead = "connections go to the port of the listener; let the application listen on a TCP port";
        report(listener.has_unix_socket(), &format!("ingress[{index}].defaultEndpoint"), instead);
    }
    let has_proxy = spec.outbound_traffic_policy.as_ref().is_some_and(|policy| policy.egress_proxy.is_some());
    let instead = "unknown destinations are called directly; route a ServiceEntry to an egress gateway";
    report(has_proxy, "outboundTrafficPolicy.egressProxy", instead);
    for (index, listener) in spec.egress.iter().enumerate() {
        let instead = "no further port is opened; call the services by name, or through the sidecar's HTTP proxy";
        report(!ANY_ADDRESS.contains(&listener.bind.as_str()), &format!("egress[{index}].bind"), instead);
        report(listener.capture_mode == CaptureMode::None, &format!("egress[{index}].captureMode"), instead);
        let is_proxy = listener.port.as_ref().is_some_and(|port| port.protocol.eq_ignore_ascii_case("HTTP_PROXY"));
        report(is_proxy, &format!("egress[{index}].port.protocol"), instead);
    }
    findings
}

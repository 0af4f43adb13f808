//! Says which guards deny requests because they cannot be used, and which of these denials would reach a running pod.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{
    model::{Resource, proxy::Proxy},
    name::InvalidName,
};

use super::{
    Contents, InputFile, Message, cluster, hidden_tls,
    internal::{Cause, Causes},
};
use crate::{
    compile::{
        Compiled, PodDetails, RootNamespaces, Workload, authorization::is_dry_run,
        ingress::gateway_api::status::GATEWAY_LABEL, security::SHARED_LIMIT_FIELD,
    },
    resource::{
        Body, Object, PodTemplate,
        guard::consequence,
        istio::{
            script::is_guard,
            security::{AUTHORIZATION, SecuritySpec},
        },
        recover_policies,
    },
};

/// A pod whose traffic passes a proxy of the mesh.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RunningPod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// True if the proxy of its node serves it.
    pub is_ambient: bool,
    /// True if it serves Gateways.
    pub is_ingress: bool,
}

/// The result of [`denials`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Denials {
    /// The faults for which requests are denied.
    pub messages: Vec<Message>,
    /// The positions of the pods that run a guarding script, each with the script's origin. An error in it denies a request.
    pub scripts: BTreeMap<usize, String>,
}

/// Finds what would deny traffic of some pods, if no file had an earlier version.
///
/// # Errors
/// Fails if the files cannot be compiled at all.
pub fn denials(files: &[InputFile], pods: &[RunningPod]) -> Result<Denials, InvalidName> {
    let mut contents = Contents::default();
    files.iter().for_each(|file| contents.add_file(file, "default"));
    contents.workloads.extend(pods.iter().filter_map(ambient_workload).map(Arc::new));
    let roots = RootNamespaces::new(&contents.mesh_config().cloned().unwrap_or_default());
    let reaches_pods = |object: &Object| pods.iter().any(|pod| may_reach(object, pod, &roots));
    let (analysis, causes) = contents.analyze()?;
    // The objects are compiled as files, whose Gateways share one ingress. Gateways with pods of their own share no limit.
    let has_gateway_pods = pods.iter().any(|pod| pod.labels.contains_key(GATEWAY_LABEL));
    let denies = |message: &Message| match contents.recovered.get(&(message.file.clone(), message.line)) {
        Some(guards) => guards.iter().any(reaches_pods),
        None if has_gateway_pods && message.field == SHARED_LIMIT_FIELD => false,
        None if causes.get(message) == Some(&Cause::Denial) => {
            let document = contents.document_at(&message.file, message.line);
            document.and_then(|document| document.object.as_ref()).is_none_or(reaches_pods)
        }
        None => false,
    };
    let mut messages: Vec<_> = analysis.messages.into_iter().filter(denies).collect();
    // A file that cannot be opened may have any policy, and an invalid export admits no cluster.
    let others = contents.errors.iter().filter(|error| error.line == 0 || error.object.starts_with("ServiceExport "));
    messages.extend(others.filter(|error| !denies(error)).cloned());
    messages.extend(hidden_tls::find(&analysis.compiled, pods.iter().map(RunningPod::proxy)));
    Ok(Denials { messages, scripts: scripts(&analysis.compiled, pods) })
}

fn scripts(compiled: &Compiled, pods: &[RunningPod]) -> BTreeMap<usize, String> {
    let mut found = BTreeMap::new();
    for resource in compiled.resources.values() {
        let Resource::Filters(filters) = &**resource else { continue };
        for filter in filters.current().filter(|filter| filter.action.sources().any(is_guard)) {
            for (position, pod) in pods.iter().enumerate() {
                // In files, the script of a Gateway selects the shared ingress in place of that Gateway's own pods.
                let is_selected = pod.has(&filter.labels) || pod.labels.contains_key(GATEWAY_LABEL);
                if is_selected && filters.namespace.as_ref().is_none_or(|own| *own == pod.namespace) {
                    found.entry(position).or_insert_with(|| filter.origin.clone());
                }
            }
        }
    }
    found
}

impl RunningPod {
    fn proxy(&self) -> Proxy {
        let ingress_ports = self.is_ingress.then(BTreeMap::new);
        Proxy { namespace: self.namespace.clone(), labels: self.labels.clone(), ingress_ports, ..Proxy::default() }
    }

    fn has(&self, labels: &BTreeMap<String, String>) -> bool {
        labels.iter().all(|(name, value)| self.labels.get(name) == Some(value))
    }
}

fn ambient_workload(pod: &RunningPod) -> Option<Workload> {
    let labels = pod.is_ambient.then(|| pod.labels.clone())?;
    let template = PodTemplate { labels, ports: BTreeMap::new(), service_account: "default".into() };
    let details = PodDetails { is_ambient: true, ..PodDetails::default() };
    Some(Workload { pod: Some(details), ..cluster::pod(&pod.namespace, &pod.name, template)? })
}

fn may_reach(object: &Object, pod: &RunningPod, roots: &RootNamespaces) -> bool {
    let selects_proxies =
        matches!(object.body, Body::EnvoyFilter(_) | Body::TrafficExtension(_) | Body::RateLimit(_) | Body::Sidecar(_));
    // Any pod may call a host, or be bound to a target.
    let Some(guard) = object.guard().filter(|guard| selects_proxies && guard.selection.target_refs.is_empty()) else {
        return true;
    };
    let namespace = &object.metadata.namespace;
    let is_for_all = roots.contains(namespace) || object.guards_unknown_namespace();
    (is_for_all || *namespace == pod.namespace) && pod.has(&guard.selection.selector.match_labels)
}

/// Adds what is denied to the first error of each invalid guard. `errors` are those of `text`. Returns the guards that are
/// in force despite the errors, each with the line of the nearest error.
pub(super) fn mark(text: &str, errors: &mut [Message], causes: &mut Causes) -> Vec<(u64, Object)> {
    let Some(last) = errors.len().checked_sub(1) else { return vec![] };
    errors.sort_by_key(|error| error.line);
    let mut marked = vec![];
    for object in recover_policies(text) {
        let denial = match object.body {
            Body::Security(SecuritySpec::Invalid(AUTHORIZATION, _)) if is_dry_run(&object.metadata) => None,
            Body::Security(SecuritySpec::Invalid(..)) => Some(consequence::WORKLOADS),
            _ => object.denial(),
        };
        // The guards beyond the limit of a file have no errors of their own.
        let position = errors.partition_point(|error| error.line < object.line).min(last);
        let Some(error) = errors.get_mut(position) else { continue };
        if let Some(denial) = denial.filter(|_| !causes.contains_key(&*error)) {
            let stop = if error.reason.ends_with('?') { "" } else { "." };
            error.reason = format!("{}{stop} Unless an earlier version is in force, {denial}", error.reason);
            causes.insert(error.clone(), Cause::Denial);
        }
        if denial.is_some() || object.guard().is_some() {
            marked.push((error.line, object));
        }
    }
    marked
}

//! Runs the compilers of objects that are not for one service, such as Gateways. A compiler runs again when such an object
//! changes, or a service or the workloads that it has read.

use std::{collections::BTreeSet, sync::Arc};

use isthmus_core::model::Resource;

use super::{
    Finding, Inputs, LocalCluster, ambient_namespaces, client_secrets, filters,
    gateway_api::status::Statuses,
    ingress::{self, gateway_api, kubernetes_ingress},
    inputs::{local_objects::LocalObjects, workloads::Workloads},
    misplaced,
    script_references::Reference,
    service::compiled_service::Services,
    shared_sources::{Outdated, Read, SharedOutput, SharedSources},
    sidecar, unused_delegates,
};

const COMPILERS: [fn(&SharedSources<'_>, &mut SharedOutput); 10] = [
    ingress::compile,
    misplaced::gateway_selectors::report_selectors,
    kubernetes_ingress::compile,
    gateway_api::compile,
    sidecar::compile,
    client_secrets::compile,
    filters::compile,
    misplaced::report,
    ambient_namespaces::report,
    unused_delegates::report_unused,
];

/// The last run of a compiler.
#[derive(Clone, Debug, Default)]
struct Run {
    read: Read,
    keys: BTreeSet<String>,
    /// Without its resources.
    output: SharedOutput,
}

/// The last runs of all compilers.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedObjects {
    local_cluster: Option<LocalCluster>,
    runs: [Run; COMPILERS.len()],
}

impl SharedObjects {
    /// Returns the resources of the compilers that had to run, and the keys of those that they no longer produce.
    pub(super) fn update(
        &mut self,
        inputs: &Inputs<'_>,
        objects: &LocalObjects,
        workloads: &Workloads,
        services: &Services,
        outdated: &Outdated<'_>,
    ) -> (Vec<Resource>, Vec<String>) {
        let local_cluster = inputs.local_cluster;
        let has_new_settings = self.local_cluster.as_ref() != Some(local_cluster);
        if has_new_settings {
            self.local_cluster = Some(local_cluster.clone());
        }
        let mut resources = vec![];
        let mut removed = vec![];
        for (run, compile) in self.runs.iter_mut().zip(COMPILERS) {
            if !has_new_settings && !run.read.is_outdated(outdated) {
                continue;
            }
            let sources = SharedSources::new(inputs, objects, workloads, services);
            let mut output = SharedOutput::default();
            compile(&sources, &mut output);
            let keys = output.resources.iter().map(Resource::key).collect();
            removed.extend(run.keys.difference(&keys).cloned());
            resources.extend(std::mem::take(&mut output.resources));
            *run = Run { read: sources.into_read(), keys, output };
        }
        // Two compilers may produce the same resource, such as a certificate.
        removed.retain(|key| self.runs.iter().all(|run| !run.keys.contains(key)));
        (resources, removed)
    }

    pub(super) fn gateway_statuses(&self) -> Arc<Statuses> {
        self.runs.iter().find_map(|run| run.output.gateway_statuses.clone()).unwrap_or_default()
    }

    pub(super) fn script_references(&self) -> Vec<&Reference> {
        self.runs.iter().flat_map(|run| &run.output.script_references).collect()
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.runs.iter().flat_map(|run| &run.output.findings)
    }
}

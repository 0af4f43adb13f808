//! Pure: checks what pods with a sidecar meet in their namespaces and in the network, before and after the installation.

use serde_json::Value;

use super::{
    admission::{self, Admission},
    finding::{Finding, Severity},
    network_policies::{self, Network},
    objects::namespace_of,
    platform,
    prerequisites::Prerequisites,
    scope::{self, Injector},
};

/// What surrounds the pods of the mesh. What could not be read is empty, and a finding of its own.
#[derive(Debug)]
pub struct Environment {
    /// The installed injector, or one with the defaults.
    pub injector: Injector,
    /// The namespaces.
    pub namespaces: Vec<Value>,
    /// What admits pods.
    pub admission: Admission,
    /// The NetworkPolicies of all namespaces.
    pub network_policies: Vec<Value>,
    /// The policies of the kinds in [`platform::OTHER_POLICY_KINDS`].
    pub other_policies: Vec<Value>,
    /// The ServiceExports of all namespaces.
    pub exports: Vec<Value>,
    /// The ConfigMap `cilium-config`, if there is one.
    pub cilium: Option<Value>,
}

pub fn findings(environment: &Environment, prerequisites: &Prerequisites) -> Vec<Finding> {
    let pods = prerequisites.pods.as_deref().unwrap_or_default();
    let namespaces = scope::namespaces(&environment.injector, &environment.namespaces, pods);
    let mut findings = admission::findings(&environment.admission, &namespaces, &environment.injector.values);
    let network = Network {
        policies: &environment.network_policies,
        services: prerequisites.services.as_deref().unwrap_or_default(),
        exports: &environment.exports,
    };
    findings.extend(network_policies::findings(network, &namespaces));
    let may_select_proxies = |policy: &&Value| match namespace_of(policy) {
        "" => true,
        name => namespaces
            .iter()
            .any(|namespace| namespace.name == name && (namespace.is_meshed() || namespace.has_ambient_pods())),
    };
    let other_policies: Vec<_> = environment.other_policies.iter().filter(may_select_proxies).collect();
    findings.extend(platform::other_policies_finding(&other_policies));
    findings.extend(environment.cilium.iter().map(platform::cilium_finding));
    findings.extend(prerequisites.crds.as_deref().and_then(platform::openshift_finding));
    if !prerequisites.is_installed {
        // Nothing is broken yet, and the installation may get other settings than the defaults.
        findings.iter_mut().for_each(|finding| finding.severity = finding.severity.min(Severity::Warning));
    }
    findings
}

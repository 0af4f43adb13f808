//! `/inject`: adds the sidecar, or the gate of ambient mode, to a pod that is being created.

use std::{collections::BTreeMap, fmt, sync::Arc};

use arc_swap::ArcSwap;
use isthmus_inject::{
    Decision, Injected, Namespace, Values,
    ambient::{self, Profile},
    decide::{Refusal, Skip, decide_at_admission},
    inject, istio,
    pod::Pod,
    remove,
};
use isthmus_kubernetes::Topology;
use serde_json::Value;
use tokio::sync::{mpsc, watch};

use super::review::{AdmissionRequest, AdmissionResponse};

/// Returns the labels of a namespace, or `None` if the namespace is not known yet.
pub type NamespaceLabels = dyn Fn(&str) -> Option<BTreeMap<String, String>> + Send + Sync;

/// Decides on injection. Cheap to clone.
#[derive(Clone)]
pub struct Injector {
    values: Arc<ArcSwap<Values>>,
    labels: Arc<NamespaceLabels>,
    failures: Option<mpsc::Sender<InjectionFailure>>,
    topology: Option<watch::Receiver<Option<Arc<Topology>>>>,
}

/// A pod that should have a sidecar and has none, or whose sidecar lacks a requested setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InjectionFailure {
    /// The namespace of the pod.
    pub namespace: String,
    /// The name of the pod, or the prefix of its future name.
    pub pod: String,
    /// False if `pod` is only a prefix.
    pub has_name: bool,
    /// The object that manages the pod. Events about a pod that does not exist yet are on its owner.
    pub owner: Option<Owner>,
    /// True if the pod has no sidecar at all.
    pub is_without_sidecar: bool,
    /// The reason, and what to do.
    pub reason: String,
}

/// The object that manages a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Its API group and version.
    pub api_version: String,
    /// Its kind.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
}

/// The result of a review.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The pod gets a sidecar, or the gate of ambient mode.
    Injected(AdmissionResponse),
    /// The pod gets no sidecar, as expected.
    Skipped(AdmissionResponse),
    /// The pod gets no sidecar although one is expected, or cannot be ambient.
    Failed(AdmissionResponse),
    /// The pod is rejected, because it would not be protected as its labels and annotations request.
    Denied(AdmissionResponse),
    /// The namespace is not known yet. The API server retries, or applies its failure policy.
    Unknown,
}

impl Injector {
    /// Creates the injector. `values` may be replaced later, and `labels` is called for each pod.
    #[must_use]
    pub fn new(values: Arc<ArcSwap<Values>>, labels: Arc<NamespaceLabels>) -> Self {
        Self { values, labels, failures: None, topology: None }
    }

    /// Sets the receiver of injection failures. Failures that do not fit into the channel are dropped, so that no pod
    /// waits for an Event.
    #[must_use]
    pub fn with_failures(mut self, failures: mpsc::Sender<InjectionFailure>) -> Self {
        self.failures = Some(failures);
        self
    }

    /// Sets the topology, which says whether the mesh is being uninstalled. No pod gets a gate then.
    #[must_use]
    pub fn with_topology(mut self, topology: watch::Receiver<Option<Arc<Topology>>>) -> Self {
        self.topology = Some(topology);
        self
    }

    /// Decides on a pod, and adds the sidecar.
    #[must_use]
    pub fn review(&self, request: &AdmissionRequest) -> Outcome {
        if request.kind.kind != "Pod" || !request.kind.group.is_empty() {
            let warning = format!("only a Pod can get a sidecar, not a {}", request.kind.kind);
            return Outcome::Skipped(AdmissionResponse::with_warning(warning));
        }
        if request.operation != "CREATE" || !request.sub_resource.is_empty() {
            return Outcome::Skipped(AdmissionResponse::allowed());
        }
        let values = self.values.load();
        let Some(labels) = (self.labels)(&request.namespace) else { return Outcome::Unknown };
        let namespace = Namespace { name: &request.namespace, labels: &labels };
        match decide_at_admission(&request.object, namespace, &values) {
            // The other revision or Istio will add a sidecar, which wins over ambient mode.
            Decision::Skip(Skip::OtherRevision(_) | Skip::LeftToIstio) => {
                Outcome::Skipped(AdmissionResponse::allowed())
            }
            Decision::Skip(_) => self.review_ambient(&request.object, namespace, &values),
            Decision::Refuse(reason) if reason.denies(&request.object) => {
                Outcome::Denied(AdmissionResponse::denied(format!("no sidecar can be added: {reason}")))
            }
            // A pod that declines the sidecar in other words may be ambient, and needs its gate then.
            Decision::Refuse(reason @ Refusal::InvalidValue { .. }) => {
                match self.review_ambient(&request.object, namespace, &values) {
                    outcome @ (Outcome::Injected(_) | Outcome::Denied(_)) => outcome,
                    _ => self.reject(request, reason.to_string()),
                }
            }
            Decision::Refuse(reason) => self.reject(request, reason.to_string()),
            Decision::Inject => match inject(&request.object, &values) {
                Ok(Injected { pod, warnings }) => {
                    // A controller gets the warnings of the pods that it creates, and nobody reads them there, so they
                    // also become an Event. A pod that was injected before has been reported already.
                    if !warnings.is_empty() && pod != request.object && controller_owner(&request.object).is_some() {
                        self.report_failure(request, false, warnings.join("; "));
                    }
                    Outcome::Injected(AdmissionResponse { denied: None, patched_object: Some(pod), warnings })
                }
                Err(error) => Outcome::Denied(AdmissionResponse::denied(format!("no sidecar can be added: {error}"))),
            },
        }
    }

    /// Adds the gate to an ambient pod. Any other pod loses its gate, which was copied from another pod, or added before
    /// another webhook changed this one.
    fn review_ambient(&self, pod: &Value, namespace: Namespace<'_>, values: &Values) -> Outcome {
        let profile = Profile::from_pod(Pod(pod));
        let labels = Pod(pod).labels().into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let without_gate = |response: AdmissionResponse| {
            let mut patched_object = profile.has_gate.then(|| pod.clone());
            if let Some(pod) = &mut patched_object {
                ambient::remove_gate(pod);
            }
            AdmissionResponse { patched_object, ..response }
        };
        if self.is_uninstalling() {
            return Outcome::Skipped(without_gate(AdmissionResponse::allowed()));
        }
        let deny = |reason: String| {
            Outcome::Denied(AdmissionResponse::denied(format!("the pod cannot be enrolled in ambient mode: {reason}")))
        };
        match ambient::decide(&profile, &labels, namespace, values) {
            ambient::Decision::Enrol(settings) if !settings.mistakes.is_empty() => deny(settings.mistakes.join("; ")),
            ambient::Decision::Refuse(reason @ ambient::Refusal::InboundPortTaken) => deny(reason.to_string()),
            ambient::Decision::Enrol(settings) => {
                let response = AdmissionResponse { warnings: settings.warnings, ..AdmissionResponse::allowed() };
                let mut gated = pod.clone();
                if let Err(error) = istio::prepare_ambient_pod(&mut gated, values) {
                    return Outcome::Denied(AdmissionResponse::denied(error.to_string()));
                }
                if values.ambient.as_ref().is_none_or(|ambient| !ambient.startup_gate) {
                    let patched_object = (gated != *pod).then_some(gated);
                    return Outcome::Skipped(AdmissionResponse { patched_object, ..response });
                }
                match ambient::add_gate(&mut gated, values) {
                    Ok(()) => Outcome::Injected(AdmissionResponse { patched_object: Some(gated), ..response }),
                    Err(reason) => {
                        Outcome::Denied(AdmissionResponse::denied(format!("no gate can be added: {reason}")))
                    }
                }
            }
            ambient::Decision::Skip(_) => Outcome::Skipped(without_gate(AdmissionResponse::allowed())),
            // Control writes the Event once the pod exists, as it does for a running pod.
            ambient::Decision::Refuse(reason) => {
                let warning = format!("this pod is not enrolled in ambient mode: {reason}");
                Outcome::Failed(without_gate(AdmissionResponse::with_warning(warning)))
            }
        }
    }

    fn is_uninstalling(&self) -> bool {
        let Some(topology) = &self.topology else { return false };
        topology.borrow().as_ref().is_some_and(|topology| topology.workloads.is_uninstalling())
    }

    /// Returns a pod that cannot have a sidecar without one. An earlier sidecar is removed, which was added by hand, or
    /// before another webhook changed the pod.
    fn reject(&self, request: &AdmissionRequest, reason: String) -> Outcome {
        let without_sidecar = match remove(&request.object) {
            Ok(without_sidecar) => without_sidecar,
            Err(error) => {
                return Outcome::Denied(AdmissionResponse::denied(format!("the sidecar cannot be removed: {error}")));
            }
        };
        let warning = format!("this pod gets no sidecar: {reason}");
        self.report_failure(request, true, reason);
        Outcome::Failed(AdmissionResponse {
            patched_object: Some(without_sidecar),
            ..AdmissionResponse::with_warning(warning)
        })
    }

    fn report_failure(&self, request: &AdmissionRequest, is_without_sidecar: bool, reason: String) {
        let Some(failures) = self.failures.as_ref().filter(|_| request.dry_run != Some(true)) else { return };
        let text = |pointer: &str| request.object.pointer(pointer).and_then(Value::as_str);
        let name = text("/metadata/name").filter(|name| !name.is_empty());
        let has_name = name.is_some();
        let pod = name.or_else(|| text("/metadata/generateName")).unwrap_or_default().to_owned();
        let (namespace, owner) = (request.namespace.clone(), controller_owner(&request.object));
        let _ = failures.try_send(InjectionFailure { namespace, pod, has_name, owner, is_without_sidecar, reason });
    }
}

/// Returns the owner that manages a pod.
fn controller_owner(pod: &Value) -> Option<Owner> {
    let owners = pod.pointer("/metadata/ownerReferences")?.as_array()?;
    let owner = owners.iter().find(|owner| owner.get("controller").and_then(Value::as_bool) == Some(true))?;
    let text = |key| Some(owner.get(key)?.as_str()?.to_owned());
    Some(Owner { api_version: text("apiVersion")?, kind: text("kind")?, name: text("name")?, uid: text("uid")? })
}

impl Outcome {
    /// Returns the value of the metric label.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Injected(_) => "injected",
            Self::Skipped(_) => "skipped",
            Self::Failed(_) => "refused",
            Self::Denied(_) => "denied",
            Self::Unknown => "unknown",
        }
    }

    /// Returns the response, if there is one.
    #[must_use]
    pub fn response(&self) -> Option<&AdmissionResponse> {
        match self {
            Self::Injected(response) | Self::Skipped(response) | Self::Failed(response) | Self::Denied(response) => {
                Some(response)
            }
            Self::Unknown => None,
        }
    }
}

impl fmt::Debug for Injector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Injector").field("values", &self.values).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use isthmus_inject::values::{Ambient, Istio};
    use serde_json::json;

    use super::*;

    /// Reviews a new pod next to a running Istio, with ambient mode on and its gate off.
    fn review(namespace_labels: Value) -> Outcome {
        let values = Values {
            ambient: Some(Ambient { enabled: true, startup_gate: false, ..Ambient::default() }),
            istio: Some(Istio::default()),
            ..Values::new("mesh.example".parse().unwrap(), "us-east".parse().unwrap())
        };
        let labels = move |_: &str| serde_json::from_value(namespace_labels.clone()).ok();
        let request = json!({
            "uid": "1", "kind": { "group": "", "version": "v1", "kind": "Pod" }, "operation": "CREATE",
            "namespace": "shop", "object": { "spec": { "containers": [{ "name": "app" }] } },
        });
        let injector = Injector::new(Arc::new(ArcSwap::from_pointee(values)), Arc::new(labels));
        injector.review(&serde_json::from_value(request).unwrap())
    }

    #[test]
    fn next_to_istio_an_ambient_pod_gets_its_labels_also_without_a_gate() {
        let outcome = review(json!({ "isthmus.dev/dataplane-mode": "ambient" }));
        let pod = outcome.response().unwrap().patched_object.as_ref().unwrap();
        assert_eq!(pod["metadata"]["labels"]["security.istio.io/tlsMode"], "istio");
        assert_eq!(pod["spec"].get("initContainers"), None);
    }

    #[test]
    fn a_pod_that_istio_injects_stays_as_it_is() {
        let of_istio = review(json!({ "istio-injection": "enabled", "isthmus.dev/dataplane-mode": "ambient" }));
        assert_eq!(of_istio, Outcome::Skipped(AdmissionResponse::allowed()));
        let of_both = review(json!({ "istio-injection": "enabled", "isthmus.dev/inject": "true" }));
        assert!(matches!(of_both, Outcome::Failed(_)), "{of_both:?}");
    }
}

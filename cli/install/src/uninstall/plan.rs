//! Pure: decides which objects an uninstall deletes, and in which order. A program is deleted before the objects that
//! it would create again. What the mesh did not create stays, and so does the namespace around it.

use std::collections::BTreeMap;

use isthmus_access::json::{list_at, text_at};
use isthmus_kubernetes::kubectl::reference::Reference;
use serde_json::Value;

use crate::ownership::{is_created_by_mesh, other_definers};

/// The name of the objects that Kubernetes, OpenShift and Istio create in every namespace.
const GENERATED: [&str; 7] = [
    "kube-root-ca.crt",
    "openshift-service-ca.crt",
    "istio-ca-root-cert",
    "istio-ca-crl",
    "default",
    "builder",
    "deployer",
];
/// The kinds of objects that describe others and end with them.
const DERIVED_KINDS: [&str; 4] = ["Event", "Endpoints", "EndpointSlice", "PodMetrics"];
/// The annotation of a Secret with the token of a service account.
const ACCOUNT_TOKEN: &str = "/metadata/annotations/kubernetes.io~1service-account.name";

/// Objects that control creates in `isthmus-system` under fixed names.
pub const NAMED_OBJECTS: [(&str, &str, &str); 3] = [
    ("v1", "Secret", "isthmus-ca"),
    ("v1", "Secret", "isthmus-federation-key"),
    ("coordination.k8s.io/v1", "Lease", "isthmus-control"),
];

/// The phases of an uninstall, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Webhooks and admission policies. Without control, they would prevent pods from starting.
    Webhooks,
    /// Deployments, StatefulSets and the DaemonSet. Afterwards no component writes objects.
    Workloads,
    /// All other objects.
    Other,
    /// Secrets with keys, and volume claims.
    State,
    /// The CRDs, with all their objects.
    Crds,
    /// The namespace `isthmus-system`.
    Namespace,
}

impl Phase {
    /// All phases in their order.
    pub const ALL: [Self; 6] = [Self::Webhooks, Self::Workloads, Self::Other, Self::State, Self::Crds, Self::Namespace];

    fn from_kind(kind: &str) -> Self {
        match kind {
            "MutatingWebhookConfiguration"
            | "ValidatingWebhookConfiguration"
            | "ValidatingAdmissionPolicyBinding"
            | "ValidatingAdmissionPolicy" => Self::Webhooks,
            "Deployment" | "StatefulSet" | "DaemonSet" => Self::Workloads,
            "Secret" | "PersistentVolumeClaim" => Self::State,
            "CustomResourceDefinition" => Self::Crds,
            "Namespace" => Self::Namespace,
            _ => Self::Other,
        }
    }

    /// Returns true if the next phase has to wait until these objects no longer exist.
    pub fn is_waited_for(self) -> bool {
        matches!(self, Self::Workloads | Self::Crds | Self::Namespace)
    }
}

/// The objects to delete, by phase, and those that stay because others created them.
#[derive(Debug, Default)]
pub struct Removal {
    phases: BTreeMap<Phase, Vec<Reference>>,
    /// Each object that stays, with the reason.
    pub foreign: Vec<(String, String)>,
}

impl Removal {
    /// Returns the objects of a phase.
    pub fn in_phase(&self, phase: Phase) -> &[Reference] {
        self.phases.get(&phase).map_or(&[], Vec::as_slice)
    }

    /// Returns the number of objects.
    pub fn len(&self) -> usize {
        self.phases.values().map(Vec::len).sum()
    }

    /// Returns true if there are no objects.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Selects the objects to delete from those that exist.
pub fn plan_removal(found: &[Value], keep_crds: bool, keep_state: bool) -> Removal {
    let mut removal = Removal::default();
    for object in found {
        let Some(reference) = Reference::from_document(object) else { continue };
        let phase = Phase::from_kind(&reference.kind.kind);
        let is_kept = match phase {
            Phase::State | Phase::Namespace => keep_state,
            Phase::Crds => keep_crds,
            _ => false,
        };
        if is_kept {
            continue;
        }
        if !is_created_by_mesh(object) {
            // The report of leftovers explains a namespace and a certificate authority of the user.
            if !matches!(phase, Phase::Namespace) {
                removal.foreign.push((reference.to_string(), describe_creator(object)));
            }
            continue;
        }
        let objects = removal.phases.entry(phase).or_default();
        if !objects.contains(&reference) {
            objects.push(reference);
        }
    }
    removal
}

fn describe_creator(object: &Value) -> String {
    let name = text_at(object, "/metadata/name");
    match other_definers(object).as_slice() {
        [] => "the mesh did not create it".to_owned(),
        definers => {
            let definers = definers.join(", ");
            format!("{definers} defines it too; if nothing else uses it, run `kubectl delete crd {name}`")
        }
    }
}

impl Removal {
    /// Keeps the namespace if it contains objects that the mesh did not create, because they would be deleted with it.
    /// `content` is everything in the namespace, or why that is not known.
    pub fn keep_shared_namespace(&mut self, content: Result<Vec<Value>, String>) {
        let Some(namespace) = self.in_phase(Phase::Namespace).first().cloned() else { return };
        let reason = match content {
            Err(reason) => format!("its other objects are not known: {reason}"),
            Ok(objects) => match objects.iter().filter_map(|object| self.foreign_name(object)).collect::<Vec<_>>() {
                foreign if foreign.is_empty() => return,
                foreign => format!("it contains objects that the mesh did not create: {}", foreign.join(", ")),
            },
        };
        self.phases.remove(&Phase::Namespace);
        let remedy = format!("delete it with `kubectl delete namespace {}`", namespace.name);
        self.foreign.push((namespace.to_string(), format!("{reason}; if nobody needs them, {remedy}")));
    }

    /// Returns the name of an object of the namespace that would be lost, or `None` if it may be deleted.
    fn foreign_name(&self, object: &Value) -> Option<String> {
        let reference = Reference::from_document(object)?;
        let kind = reference.kind.kind.as_str();
        let is_generated = GENERATED.contains(&reference.name.as_str())
            || DERIVED_KINDS.contains(&kind)
            || !list_at(object, "/metadata/ownerReferences").is_empty()
            || !text_at(object, ACCOUNT_TOKEN).is_empty();
        let crd = format!("{}.{}", reference.kind.plural(), reference.kind.group());
        let ends_with_its_kind = self.in_phase(Phase::Crds).iter().any(|deleted| deleted.name == crd);
        let may_be_deleted = is_generated || ends_with_its_kind || is_created_by_mesh(object);
        (!may_be_deleted).then(|| format!("{kind} {}", reference.name))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::release::FIELD_MANAGER;

    fn object(kind: &str, managed_by: &str) -> Value {
        json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": "a", "labels": { "app.kubernetes.io/managed-by": managed_by } } })
    }

    fn order(removal: &Removal) -> Vec<String> {
        Phase::ALL.iter().flat_map(|phase| removal.in_phase(*phase)).map(|object| object.kind.kind.clone()).collect()
    }

    #[test]
    fn webhooks_are_deleted_first_and_the_namespace_last() {
        let kinds = [
            "Namespace",
            "CustomResourceDefinition",
            "Secret",
            "ConfigMap",
            "Deployment",
            "MutatingWebhookConfiguration",
        ];
        let objects: Vec<_> = kinds.iter().map(|kind| object(kind, FIELD_MANAGER)).collect();
        let mut expected = kinds.map(ToOwned::to_owned);
        expected.reverse();
        assert_eq!(order(&plan_removal(&objects, false, false)), expected);
    }

    #[test]
    fn what_others_created_is_not_deleted_but_reported() {
        let objects = ["CustomResourceDefinition", "ClusterRole", "ConfigMap"].map(|kind| object(kind, "somebody"));
        let removal = plan_removal(&objects, false, false);
        assert!(removal.is_empty());
        assert_eq!(removal.foreign.len(), 3);
        assert_eq!(removal.foreign[1], ("ClusterRole a".into(), "the mesh did not create it".into()));
    }

    #[test]
    fn a_namespace_with_objects_of_others_stays() {
        let plan = || plan_removal(&[object("Namespace", FIELD_MANAGER)], false, false);
        let named = |kind: &str, name: &str| json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": name, "namespace": "a" } });
        let owned = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "p", "ownerReferences": [{}] } });
        let mut removal = plan();
        let generated = vec![named("ConfigMap", "kube-root-ca.crt"), named("ServiceAccount", "default"), owned];
        removal.keep_shared_namespace(Ok(generated));
        assert_eq!(order(&removal), ["Namespace"]);
        removal.keep_shared_namespace(Ok(vec![named("Secret", "cacerts"), object("ConfigMap", "isthmus-control")]));
        assert!(removal.is_empty());
        let (namespace, reason) = &removal.foreign[0];
        assert!(namespace == "Namespace a" && reason.contains("did not create: Secret cacerts;"), "{reason}");
        let mut removal = plan();
        removal.keep_shared_namespace(Err("the API server is down".into()));
        assert!(removal.is_empty());
    }

    #[test]
    fn kept_objects_and_foreign_namespaces_are_not_deleted() {
        let objects = ["Secret", "CustomResourceDefinition", "Namespace"].map(|kind| object(kind, FIELD_MANAGER));
        assert_eq!(order(&plan_removal(&objects, true, false)), ["Secret", "Namespace"]);
        assert_eq!(order(&plan_removal(&objects, false, true)), ["CustomResourceDefinition"]);
        assert!(plan_removal(&[object("Namespace", "")], false, false).is_empty());
        // An object that two selectors find is deleted once.
        assert_eq!(
            plan_removal(&[object("ConfigMap", FIELD_MANAGER), object("ConfigMap", FIELD_MANAGER)], false, false).len(),
            1
        );
    }
}

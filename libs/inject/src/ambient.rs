//! Decides whether a pod is in ambient mode, in which the proxy of its node serves it. The webhook asks for a new pod, and
//! control whenever a pod or the labels of its namespace change. The first rule that applies decides:
//!
//! 1. No pod is ambient while the mode is off, nor in the namespaces that never get a sidecar.
//! 2. No pod is ambient that has an [`Obstacle`], such as a sidecar. So injection wins, as in Istio.
//! 3. The label of Isthmus and then that of Istio choose, on the pod and then on its namespace.
//! 4. A chosen pod is refused if the mode cannot work for it.
//!
//! A mistyped label or annotation takes no pod out of the mesh, because both can change while the pod runs. It is listed
//! in [`Settings::mistakes`].

mod gate;
mod profile;
mod settings;

use std::{collections::BTreeMap, fmt};

use isthmus_mesh::{model::node_pod::MAX_OPTION_BYTES, ports};

pub use self::{
    gate::{add_gate, remove_gate},
    profile::{Obstacle, Profile},
    settings::Settings,
};
use crate::{
    annotation::InvalidAnnotation,
    decide::Namespace,
    names::{DATAPLANE_MODE, ISTIO_DATAPLANE_MODE, SYSTEM_NAMESPACES},
    spelling,
    values::{Ambient, Values},
};

/// The only labels of a namespace on which the decision depends.
pub const NAMESPACE_LABELS: [&str; 2] = [DATAPLANE_MODE, ISTIO_DATAPLANE_MODE];

/// The decision for a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It is ambient.
    Enrol(Settings),
    /// It is not ambient, as expected.
    Skip(Skip),
    /// A label asks for the mode, but it cannot work. The pod stays outside the mesh, and its owner gets a message.
    Refuse(Refusal),
}

/// The reason why a pod is not ambient, as expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skip {
    /// The mode is off in this cluster.
    Disabled,
    /// Pods of its namespace are never in the mesh.
    Namespace,
    /// The pod itself rules the mode out.
    Obstacle(Obstacle),
    /// A label of the pod or of its namespace says `none`.
    OptedOut,
    /// No label asks for the mode.
    NotRequested,
}

/// The reason why the mode cannot work for a pod as it is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The label for the mode has an invalid value.
    InvalidLabel {
        /// The object: `pod` or `namespace`.
        object: &'static str,
        /// The value.
        value: String,
    },
    /// The pod has this RuntimeClass, which the operator excludes.
    RuntimeClass(String),
    /// A container has the port at which the node proxy accepts mutual TLS.
    InboundPortTaken,
    /// Annotations have invalid values.
    Annotations(Vec<InvalidAnnotation>),
    /// The options of capture are longer than an agent accepts.
    TooManyOptions,
}

/// What the labels of a pod or a namespace choose.
enum Choice {
    Ambient,
    OptOut,
    /// An invalid value that counts as `ambient`.
    Mistyped(Refusal),
    /// An invalid value that clearly says no.
    Declined(Refusal),
}

/// Decides for a pod with these `labels`.
#[must_use]
pub fn decide(
    profile: &Profile,
    labels: &BTreeMap<String, String>,
    namespace: Namespace<'_>,
    values: &Values,
) -> Decision {
    let Some(ambient) = values.ambient.as_ref().filter(|ambient| ambient.enabled) else {
        return Decision::Skip(Skip::Disabled);
    };
    if SYSTEM_NAMESPACES.contains(&namespace.name) || values.excluded_namespaces.contains(namespace.name) {
        return Decision::Skip(Skip::Namespace);
    }
    if let Some(obstacle) = profile.obstacle {
        return Decision::Skip(Skip::Obstacle(obstacle));
    }
    let choice = choice_of("pod", labels, ambient).or_else(|| choice_of("namespace", namespace.labels, ambient));
    let mistyped_label = match choice {
        None => return Decision::Skip(Skip::NotRequested),
        Some(Choice::OptOut) => return Decision::Skip(Skip::OptedOut),
        Some(Choice::Declined(refusal)) => return Decision::Refuse(refusal),
        Some(Choice::Mistyped(mistake)) => Some(mistake.to_string()),
        Some(Choice::Ambient) => None,
    };
    if let Some(refusal) = find_conflict(profile, ambient) {
        return Decision::Refuse(refusal);
    }
    let mut settings = Settings::from_profile(profile, values);
    if !settings.is_within_limit() {
        settings.capture_everything();
        settings.mistakes.push(Refusal::TooManyOptions.to_string());
    }
    settings.mistakes.extend(mistyped_label);
    Decision::Enrol(settings)
}

/// Reads the labels of an object. `None`: they do not choose.
fn choice_of(object: &'static str, labels: &BTreeMap<String, String>, ambient: &Ambient) -> Option<Choice> {
    let own = labels.get(DATAPLANE_MODE).filter(|value| !value.is_empty());
    // Istio ignores unknown values of its label, and manifests that were written for it may rely on that.
    let is_meant = |value: &&String| *value == "none" || spelling::resembles(value, "ambient");
    let of_istio = labels.get(ISTIO_DATAPLANE_MODE).filter(|_| ambient.istio_labels).filter(is_meant);
    let invalid = |value: &str| Refusal::InvalidLabel { object, value: value.to_owned() };
    Some(match own.or(of_istio)?.as_str() {
        "ambient" => Choice::Ambient,
        "none" => Choice::OptOut,
        value if spelling::means_no(value) => Choice::Declined(invalid(value)),
        value => Choice::Mistyped(invalid(value)),
    })
}

/// Returns why the mode cannot work. These fields never change, so no pod leaves the mesh by them.
fn find_conflict(profile: &Profile, ambient: &Ambient) -> Option<Refusal> {
    let excluded = profile.runtime_class.clone().filter(|class| ambient.excluded_runtime_classes.contains(class));
    excluded.map(Refusal::RuntimeClass).or(profile.has_inbound_port.then_some(Refusal::InboundPortTaken))
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidLabel { object, value } => {
                write!(
                    f,
                    "the label dataplane-mode of the {object} has the invalid value {value:?}; write ambient or none"
                )
            }
            Self::RuntimeClass(class) => write!(
                f,
                "spec.runtimeClassName: {class:?} is in ambient.excludedRuntimeClasses, because its network stack \
                 bypasses the capture rules; use another class, or label the pod {DATAPLANE_MODE}: none"
            ),
            Self::InboundPortTaken => write!(
                f,
                "a container has port {}, on which the node proxy listens in the pod; use another port, or label the pod \
                 {DATAPLANE_MODE}: none",
                ports::INBOUND
            ),
            Self::Annotations(errors) => {
                f.write_str(&errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
            }
            Self::TooManyOptions => write!(
                f,
                "the lists of included and excluded traffic have more than {} KiB; shorten them, or use a sidecar",
                MAX_OPTION_BYTES >> 10
            ),
        }
    }
}

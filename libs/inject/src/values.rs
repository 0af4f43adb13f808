//! The operator's settings for all pods of a cluster: the section `injection` of `mesh.yaml`.

use std::{collections::BTreeSet, str::FromStr};

use isthmus_mesh::{
    model::is_default,
    name::{ClusterName, MeshDomain, TrustDomain},
};
use serde::{Deserialize, Serialize};

use crate::{image::is_image, resources::Resources, traffic::CaptureRules};

/// The revision for namespaces and pods that name none, like Istio's `default` tag.
pub const DEFAULT_REVISION: &str = "default";

/// The section `injection`. Unknown keys are errors.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Values {
    /// The image of both containers.
    #[serde(default = "image")]
    pub image: String,
    /// When nodes pull it.
    #[serde(default)]
    pub image_pull_policy: PullPolicy,
    /// The Secrets with which nodes pull it. Each namespace with sidecars needs its own copy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<String>,
    /// The domain of the mesh.
    pub mesh: MeshDomain,
    /// The name of the cluster.
    pub cluster: ClusterName,
    /// The trust domain of its workloads; the default is `<cluster>.<mesh>`.
    #[serde(default)]
    pub trust_domain: Option<TrustDomain>,
    /// The address (`host:port`) of the control plane.
    #[serde(default = "control_address")]
    pub control_address: String,
    /// The sidecar's CPU and memory, unless a pod's annotations set them.
    #[serde(default)]
    pub resources: Resources,
    /// Whether pods get a sidecar if neither they nor their namespace choose.
    #[serde(default)]
    pub policy: Policy,
    /// The revision of this control plane. Only `default` injects pods that name none.
    #[serde(default = "revision")]
    pub revision: String,
    /// Further namespaces whose pods never get a sidecar.
    #[serde(default)]
    pub excluded_namespaces: BTreeSet<String>,
    /// Who captures the traffic of a pod, unless its annotation says otherwise.
    #[serde(default, skip_serializing_if = "is_default")]
    pub capture: Capture,
    /// Ambient mode. `None`: no node agents run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ambient: Option<Ambient>,
    /// The Istio that runs in the same cluster while workloads move from it. `None`: there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub istio: Option<Istio>,
    /// Settings of the sidecar that annotations can override.
    #[serde(default)]
    pub proxy: Proxy,
}

/// When a node pulls an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullPolicy {
    /// At each start of a container.
    Always,
    /// Only if it is missing. The image of a release never changes.
    #[default]
    IfNotPresent,
    /// Never.
    Never,
}

/// Whether pods get a sidecar by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Policy {
    /// They do not, as in Istio.
    #[default]
    Disabled,
    /// They do, as with Istio's `enableNamespacesByDefault`.
    Enabled,
}

/// Who installs the rules that redirect a pod's traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Capture {
    /// An init container of the pod, which needs root and `NET_ADMIN`.
    #[default]
    InitContainer,
    /// The agent of the pod's node. The pod needs no privileges, and waits for the agent at a gate.
    Node,
}

impl FromStr for Capture {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "initContainer" => Ok(Self::InitContainer),
            "node" => Ok(Self::Node),
            _ => Err("is neither initContainer nor node; write one of them"),
        }
    }
}

/// Settings of ambient mode, in which the proxy of a node serves pods that have no sidecar.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct Ambient {
    /// If false, no pod is ambient, and the agents let those leave that were.
    pub enabled: bool,
    /// If true, a new pod gets the init container that holds it until its traffic is captured.
    pub startup_gate: bool,
    /// If true, Istio's label `istio.io/dataplane-mode` counts too.
    pub istio_labels: bool,
    /// The RuntimeClasses whose pods are never ambient, because their network stack bypasses the capture rules.
    pub excluded_runtime_classes: BTreeSet<String>,
}

impl Default for Ambient {
    fn default() -> Self {
        Self {
            enabled: false,
            startup_gate: true,
            istio_labels: true,
            excluded_runtime_classes: ["gvisor", "kata"].map(str::to_owned).into(),
        }
    }
}

/// An installation of Istio next to this mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Istio {
    /// The namespace of istiod.
    pub namespace: String,
    /// If true, Istio has ambient mode, and its proxies call by HBONE too.
    pub ambient: bool,
}

impl Default for Istio {
    fn default() -> Self {
        Self { namespace: "istio-system".into(), ambient: false }
    }
}

/// Settings of the sidecar.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct Proxy {
    /// If true, the application's containers start only when the sidecar is ready. Otherwise requests that they send at
    /// once fail.
    pub hold_application_until_proxy_starts: bool,
    /// The number of worker threads; `None`: the sidecar's default.
    pub concurrency: Option<u16>,
    /// If true, the kubelet's probes go through the sidecar. Otherwise a policy that requires mutual TLS rejects them.
    #[serde(rename = "rewriteAppHTTPProbers")]
    pub rewrite_probes: bool,
    /// If true, the pod's annotations for Prometheus name the sidecar, which also serves the application's metrics.
    /// `None`: true.
    pub enable_prometheus_merge: Option<bool>,
    /// If true, the sidecar has Istio's container name and status annotation, by which monitoring finds it. `None`: false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub istio_names: Option<bool>,
    /// The captured traffic.
    pub traffic: CaptureRules,
}

impl Default for Proxy {
    fn default() -> Self {
        Self {
            hold_application_until_proxy_starts: true,
            concurrency: None,
            rewrite_probes: true,
            enable_prometheus_merge: None,
            istio_names: None,
            traffic: CaptureRules::default(),
        }
    }
}

/// An error in the values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct ValuesError {
    /// The path of the field.
    pub field: String,
    /// What is wrong with it.
    pub reason: String,
}

/// The part of `mesh.yaml` that is used here.
#[derive(Deserialize)]
struct MeshYaml {
    injection: Values,
}

impl Values {
    /// Returns true if pods accept HBONE, because an Istio with ambient mode runs beside the mesh.
    pub(crate) fn accepts_hbone(&self) -> bool {
        self.istio.as_ref().is_some_and(|istio| istio.ambient)
    }

    /// Reads the section `injection` of a `mesh.yaml`.
    ///
    /// # Errors
    /// Returns the field with the reason.
    pub fn from_mesh_yaml(text: &str) -> Result<Self, ValuesError> {
        let mut field = String::new();
        // Helm's `--set-string` puts quotes around numbers and booleans.
        let options = serde_saphyr::options! { strict_booleans: true, coerce_quoted_scalars: true };
        let parsed = serde_saphyr::with_deserializer_from_str_with_options(text, options, |deserializer| {
            serde_path_to_error::deserialize::<_, MeshYaml>(deserializer).map_err(|error| {
                field = error.path().to_string();
                error.into_inner()
            })
        });
        match parsed {
            Ok(mesh) => mesh.injection.validated(),
            // For a map with fixed keys, the path ends at the map. The reason has the line.
            Err(error) => Err(ValuesError {
                field: if field == "." { "mesh.yaml".into() } else { field.trim_end_matches(".?").to_owned() },
                reason: error.without_snippet().to_string(),
            }),
        }
    }

    /// Makes values with defaults for everything else.
    #[must_use]
    pub fn new(mesh: MeshDomain, cluster: ClusterName) -> Self {
        Self {
            image: image(),
            image_pull_policy: PullPolicy::default(),
            image_pull_secrets: vec![],
            mesh,
            cluster,
            trust_domain: None,
            control_address: control_address(),
            resources: Resources::default(),
            policy: Policy::default(),
            revision: revision(),
            excluded_namespaces: BTreeSet::new(),
            capture: Capture::default(),
            ambient: None,
            istio: None,
            proxy: Proxy::default(),
        }
    }

    /// Returns the trust domain of the cluster's workloads.
    #[must_use]
    pub fn trust_domain(&self) -> TrustDomain {
        self.trust_domain.clone().unwrap_or_else(|| self.cluster.trust_domain(&self.mesh))
    }

    /// Checks what serde cannot.
    fn validated(self) -> Result<Self, ValuesError> {
        let wrong = |field: &str, reason: String| Err(ValuesError { field: format!("injection.{field}"), reason });
        if !is_image(&self.image) {
            return wrong("image", format!("{:?} is not an image; write registry/name:tag", self.image));
        }
        if self.proxy.concurrency == Some(0) {
            return wrong("proxy.concurrency", "it must be 1 or more".into());
        }
        if let Some((resource, request, limit)) = self.resources.request_above_limit() {
            let reason = format!("the request {request} of {resource} is more than the limit {limit}");
            return wrong("resources", reason);
        }
        Ok(self)
    }
}

fn image() -> String {
    concat!("localhost/isthmus:", env!("CARGO_PKG_VERSION")).into()
}

fn control_address() -> String {
    "isthmus-control.isthmus-system.svc:15012".into()
}

fn revision() -> String {
    DEFAULT_REVISION.into()
}

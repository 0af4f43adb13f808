//! Ingress and IngressClass (`networking.k8s.io`), in the versions v1 and v1beta1. Most Ingresses belong to other
//! controllers, so no field is required here, and combinations are checked only when one of the mesh is compiled.

use serde::Deserialize;

use super::{Metadata, kubernetes::TargetPort};

/// The annotation that comes before `ingressClassName`.
pub const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// The classes of the mesh, unless an IngressClass of that name has another controller.
const CLASSES: [&str; 2] = ["isthmus", "istio"];
/// The values of an IngressClass's `controller` that mean the mesh.
const CONTROLLERS: [&str; 2] = ["isthmus.dev/ingress-controller", "istio.io/ingress-controller"];

/// `spec` of an IngressClass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct IngressClassSpec {
    /// The controller of its Ingresses.
    pub controller: String,
}

/// `spec` of an Ingress.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct IngressSpec {
    /// Its IngressClass.
    pub ingress_class_name: Option<String>,
    /// The backend of requests that no rule matches.
    pub default_backend: Option<Backend>,
    /// The same in v1beta1.
    pub backend: Option<Backend>,
    /// The hosts that are served over HTTPS too.
    pub tls: Vec<IngressTls>,
    /// The paths of each host.
    pub rules: Vec<Rule>,
}

/// An item of `tls`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct IngressTls {
    /// The server names. Empty: all.
    pub hosts: Vec<String>,
    /// The Secret with certificate and key.
    pub secret_name: String,
}

/// An item of `rules`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Rule {
    /// A name, or `*.` and a domain. Empty: the hosts that no rule names.
    pub host: String,
    /// Its paths.
    pub http: Paths,
}

/// `http` of a rule.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Paths {
    /// The paths.
    pub paths: Vec<Path>,
}

/// A path with its backend.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Path {
    /// The path. Empty: all.
    pub path: String,
    /// `Exact`, `Prefix` or `ImplementationSpecific`, which is the default.
    pub path_type: String,
    /// Where its requests go.
    pub backend: Backend,
}

/// A port of a Service in the namespace of the Ingress.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Backend {
    service: ServiceBackend,
    service_name: Option<String>,
    service_port: Option<TargetPort>,
    resource: Option<serde_json::Value>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct ServiceBackend {
    name: Option<String>,
    port: BackendPort,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct BackendPort {
    number: Option<u16>,
    name: Option<String>,
}

impl Backend {
    /// Returns the name of the Service and its port. `None`: one of them is missing, as with a `resource`.
    #[must_use]
    pub fn service(&self) -> Option<(&str, TargetPort)> {
        let BackendPort { number, name } = self.service.port.clone();
        let port = number.map(TargetPort::Number).or(name.map(TargetPort::Name)).or(self.service_port.clone());
        self.service.name.as_deref().or(self.service_name.as_deref()).zip(port)
    }
}

/// How an Ingress chooses its controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Class {
    /// By [`CLASS_ANNOTATION`].
    Annotated(String),
    /// By `ingressClassName`.
    Named(String),
}

impl Class {
    /// Returns the choice of an Ingress. As in Istio, the mesh serves none without one.
    #[must_use]
    pub fn of(metadata: &Metadata, spec: &IngressSpec) -> Option<Self> {
        let annotated = metadata.annotations.get(CLASS_ANNOTATION).cloned().map(Self::Annotated);
        annotated.or_else(|| spec.ingress_class_name.clone().map(Self::Named))
    }

    /// Returns true if it is a class of Istio, which the mesh serves too. `controller_of` looks up an IngressClass.
    pub fn is_of_istio<'a>(&self, controller_of: impl FnOnce(&str) -> Option<&'a str>) -> bool {
        let [_, class] = CLASSES;
        let [_, controller] = CONTROLLERS;
        match self {
            Self::Annotated(name) => name == class,
            Self::Named(name) => controller_of(name).map_or(name == class, |found| found == controller),
        }
    }

    /// Returns true if it is the mesh. `controller_of` looks up an IngressClass.
    pub fn is_of_mesh<'a>(&self, controller_of: impl FnOnce(&str) -> Option<&'a str>) -> bool {
        match self {
            Self::Annotated(name) => CLASSES.contains(&name.as_str()),
            Self::Named(name) => {
                controller_of(name).map_or(CLASSES.contains(&name.as_str()), |it| CONTROLLERS.contains(&it))
            }
        }
    }
}

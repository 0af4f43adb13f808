//! The root namespaces: those whose objects are for the whole mesh. The compilers of all kinds ask here.
//!
//! `meshConfig.rootNamespace` names the only root namespace. Without it both `isthmus-system` and Istio's default,
//! `istio-system`, are root namespaces, so that no mesh-wide object loses its effect in a migration. The two count as one
//! namespace. Where age or name would decide between two objects, the object in `isthmus-system` comes first.

use isthmus_mesh::{name::SYSTEM_NAMESPACE, telemetry::MeshConfig};

/// The root namespaces unless one is configured, in the order of their precedence.
pub(crate) const DEFAULT_ROOTS: [&str; 2] = [SYSTEM_NAMESPACE, "istio-system"];

/// The root namespaces of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RootNamespaces {
    configured: Option<String>,
}

impl RootNamespaces {
    pub(crate) fn new(config: &MeshConfig) -> Self {
        // In protobuf, an empty text is the same as none.
        Self { configured: config.root_namespace.clone().filter(|name| !name.is_empty()) }
    }

    /// Returns the root namespaces in the order of their precedence.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        let defaults = DEFAULT_ROOTS.into_iter().filter(|_| self.configured.is_none());
        self.configured.as_deref().into_iter().chain(defaults)
    }

    /// Returns the root namespace that comes first.
    pub(crate) fn first(&self) -> &str {
        self.configured.as_deref().unwrap_or(SYSTEM_NAMESPACE)
    }

    pub(crate) fn contains(&self, namespace: &str) -> bool {
        self.iter().any(|root| root == namespace)
    }

    /// Returns a sort key that puts the objects of the first root namespace before those of the second.
    pub(crate) fn rank(&self, namespace: &str) -> usize {
        self.iter().position(|root| root == namespace).unwrap_or_default()
    }

    /// Says that an object is not for the whole mesh, if only `rootNamespace` keeps its namespace from being a root.
    pub(crate) fn why_not_root(&self, namespace: &str) -> Option<String> {
        let root = self.configured.as_ref().filter(|root| *root != namespace && DEFAULT_ROOTS.contains(&namespace))?;
        Some(format!(
            "only proxies in {namespace} apply it, because meshConfig.rootNamespace is {root}; for the whole mesh, \
             move it to {root}"
        ))
    }
}

/// Says that an object of the second root namespace is not the default of the mesh, because `first` is.
pub(crate) fn why_not_default(first: &str, namespace: &str) -> String {
    format!(
        "{first} is the default of the mesh, because its root namespace comes first, so only proxies in {namespace} \
         apply this object; merge the two"
    )
}

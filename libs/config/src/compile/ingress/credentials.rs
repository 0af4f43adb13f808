//! Finds the Secret of a `credentialName`, and the service accounts that may read it.
//!
//! As in Istio, the Secret is in the namespace of the proxy. The mesh's own gateways also look where Istio's would, and
//! beside the object that names it. Any other proxy must be listed in an annotation of the Secret, to which control adds
//! the service accounts that RBAC allows to list Secrets.

use std::collections::BTreeSet;

use isthmus_mesh::{
    model::{
        credential::{Credential, Pem, READERS_ANNOTATION, reference},
        ingress::{OwnGateways, SHARED_NAMESPACES},
    },
    name::SYSTEM_NAMESPACE,
};

use crate::{
    compile::{inputs::dependencies::Reader, shared_sources::SharedSources},
    resource::Body,
};

/// The most service accounts that are read from the annotation.
const MAX_READERS: usize = 64;

/// All Secrets.
pub(crate) struct Secrets<'a> {
    reader: &'a Reader<'a>,
    pub(super) own_gateways: OwnGateways,
}

impl<'a> Secrets<'a> {
    pub(in crate::compile) fn new(sources: &'a SharedSources<'a>) -> Self {
        Self { reader: &sources.reader, own_gateways: sources.own_gateways().clone() }
    }

    /// Returns the content and the readers of a Secret.
    fn get(&self, namespace: &str, name: &str) -> Option<(&'a Pem, &'a str)> {
        let located = self.reader.get("Secret", namespace, name).filter(|_| !is_of_control_plane(namespace, name))?;
        let Body::Secret(secret) = &located.object.body else { return None };
        Some((&secret.pem, located.object.metadata.annotations.get(READERS_ANNOTATION).map_or("", String::as_str)))
    }

    /// Returns a credential for each reader of a `credentialName` in an object of `namespace`. `own_accounts` are those
    /// of the mesh's gateways that need it.
    pub(crate) fn resolve(
        &self,
        namespace: &str,
        name: &str,
        own_accounts: &[&str],
    ) -> Result<Vec<Credential>, String> {
        let places = SHARED_NAMESPACES.into_iter().chain([namespace]);
        let found: Vec<_> = places.filter_map(|place| Some((place, self.find(place, name)?))).collect();
        let Some((_, (first, _))) = found.first() else {
            return Err(format!(
                "there is no Secret {name} with certificates in {SYSTEM_NAMESPACE}, istio-system or {namespace}; create \
                 it, as with `kubectl create secret tls`"
            ));
        };
        let gateways = self.own_gateways.iter().filter(|gateway| own_accounts.contains(&gateway.role));
        let own = gateways.flat_map(|gateway| {
            // The gateway that it replaces has served the Secret of its own namespace, whatever other namespaces have.
            let beside = found.iter().find(|(place, _)| gateway.has_helm_names && *place == gateway.namespace);
            let pem = beside.map_or(first, |(_, (pem, _))| pem);
            // The gateways in isthmus-system keep their keys under Istio's names too, because their pods still drain
            // after the change.
            [(gateway.namespace, gateway.service_account.as_str(), pem), (SYSTEM_NAMESPACE, gateway.role, first)]
        });
        let listed = found.iter().flat_map(|(place, (pem, readers))| {
            let accounts = readers.split(',').map(str::trim).filter(|name| !name.is_empty() && !name.contains('/'));
            accounts.take(MAX_READERS).map(move |account| (*place, account, pem))
        });
        let mut seen = BTreeSet::new();
        let readers = own.chain(listed).filter(|(place, account, _)| seen.insert((*place, *account)));
        let credential = |(place, account, pem): (&str, &str, &Pem)| Credential {
            namespace: place.into(),
            service_account: account.into(),
            name: reference(namespace, name),
            pem: pem.clone(),
        };
        Ok(readers.map(credential).collect())
    }

    /// Returns the content of a Secret, with the roots of `<name>-cacert` if that exists, and its readers.
    fn find(&self, namespace: &str, name: &str) -> Option<(Pem, String)> {
        let companion = format!("{name}-cacert");
        let own = self.get(namespace, name);
        let roots = self.get(namespace, &companion);
        let (Pem { roots: certificates, revocations, .. }, _) = roots.or(own)?;
        let pem = own.map(|(pem, _)| Pem::clone(pem)).unwrap_or_default();
        Some((Pem { roots: certificates.clone(), revocations: revocations.clone(), ..pem }, own.or(roots)?.1.into()))
    }
}

/// Returns true for the Secrets with the keys of a control plane, which no object may hand to a proxy.
fn is_of_control_plane(namespace: &str, name: &str) -> bool {
    SHARED_NAMESPACES.contains(&namespace)
        && (["cacerts", "istio-ca-secret", "istiod-tls"].contains(&name) || name.starts_with("isthmus-"))
}

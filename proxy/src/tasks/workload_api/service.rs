//! The X.509 profile of the Workload API. The calls of the JWT profile get the status Unimplemented.

use std::collections::HashMap;

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use isthmus_mesh::name::TrustDomain;
use isthmus_runtime::{identity::Identity, trust::TrustRoots};
use isthmus_wire::workload::{
    X509BundlesRequest, X509BundlesResponse, X509svid, X509svidRequest, X509svidResponse,
    spiffe_workload_api_server::SpiffeWorkloadApi,
};
use rustls_pki_types::CertificateDer;
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Response, Status};

type Updates<T> = BoxStream<'static, Result<T, Status>>;

/// Streams an identity. A client that reads slowly skips versions.
pub(super) struct Service(pub(super) Identity);

#[tonic::async_trait]
impl SpiffeWorkloadApi for Service {
    type FetchX509SVIDStream = Updates<X509svidResponse>;
    type FetchX509BundlesStream = Updates<X509BundlesResponse>;

    async fn fetch_x509svid(&self, _: Request<X509svidRequest>) -> Result<Response<Self::FetchX509SVIDStream>, Status> {
        let identity = self.0.clone();
        let changes = stream::select(
            WatchStream::new(identity.leaf_changes()),
            WatchStream::from_changes(identity.trust_changes()),
        );
        Ok(Response::new(changes.map(move |_| svid(&identity)).map(Ok).boxed()))
    }

    async fn fetch_x509_bundles(
        &self,
        _: Request<X509BundlesRequest>,
    ) -> Result<Response<Self::FetchX509BundlesStream>, Status> {
        let identity = self.0.clone();
        let changes = WatchStream::new(identity.trust_changes());
        Ok(Response::new(changes.map(move |_| bundles(&identity.trust())).map(Ok).boxed()))
    }
}

fn svid(identity: &Identity) -> X509svidResponse {
    let (leaf, X509BundlesResponse { crl, mut bundles }) = (identity.leaf(), bundles(&identity.trust()));
    let svid = X509svid {
        spiffe_id: leaf.spiffe.to_string(),
        x509_svid: concatenate(leaf.chain()),
        x509_svid_key: leaf.private_key().to_vec(),
        bundle: bundles.remove(&bundle_name(leaf.spiffe.trust_domain())).unwrap_or_default(),
    };
    X509svidResponse { svids: vec![svid], crl, federated_bundles: bundles }
}

/// Few clients read revocation lists, so revoked roots are left out as well.
fn bundles(trust: &TrustRoots) -> X509BundlesResponse {
    let bundles = trust.domains().map(|domain| (bundle_name(domain), concatenate(trust.unrevoked_roots(domain))));
    let bundles: HashMap<_, _> = bundles.filter(|(_, roots)| !roots.is_empty()).collect();
    let lists = trust.domains().flat_map(|domain| trust.revocation_lists(domain));
    X509BundlesResponse { crl: lists.map(|list| list.der().to_vec()).collect(), bundles }
}

fn bundle_name(domain: &TrustDomain) -> String {
    format!("spiffe://{domain}")
}

fn concatenate<'a>(certificates: impl IntoIterator<Item = &'a CertificateDer<'static>>) -> Vec<u8> {
    certificates.into_iter().flat_map(|certificate| certificate.iter().copied()).collect()
}

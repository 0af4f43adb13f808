//! What the scripts and the other ordered filters of one request share.

use std::{cell::RefCell, rc::Rc, sync::Arc};

use isthmus_http::RequestHead;
use isthmus_lua::Property;
use isthmus_mesh::{
    model::filter::JWT_METADATA,
    request::{claims::Claims, filter::Chain},
    telemetry::attribute::{Attribute, Attributes, CertificateField as Field, Side, Socket, Value as Fact},
};
use serde_json::{Map, Value};

use crate::{
    telemetry::{Record, script_metadata::ScriptMetadata},
    worker::Worker,
};

/// The key of verified claims since Istio 1.22. Before that it was the issuer, and scripts find them under both.
const PAYLOAD: &str = "payload";

pub(crate) struct Context {
    pub(super) worker: Rc<Worker>,
    pub(crate) chain: Arc<Chain>,
    /// The request as it arrived.
    pub(crate) request: Rc<RequestHead>,
    /// `http` or `https`.
    pub(super) scheme: &'static str,
    pub(super) record: Record,
    /// The name of the route that the request has so far.
    pub(crate) route: RefCell<String>,
    /// The claims of the token that is the request's identity, once that is verified.
    pub(crate) claims: RefCell<Option<Arc<Claims>>>,
    /// The claims that `jwt_authn` filters have verified, with their keys in the metadata.
    pub(crate) payloads: RefCell<Vec<(String, Arc<Claims>)>>,
    pub(crate) metadata: Rc<ScriptMetadata>,
}

impl Context {
    pub(crate) fn new(
        worker: &Rc<Worker>,
        chain: &Arc<Chain>,
        request: &Rc<RequestHead>,
        scheme: &'static str,
        record: &Record,
    ) -> Rc<Self> {
        Rc::new(Self {
            worker: Rc::clone(worker),
            chain: Arc::clone(chain),
            request: Rc::clone(request),
            scheme,
            record: record.clone(),
            route: RefCell::default(),
            claims: RefCell::default(),
            payloads: RefCell::default(),
            metadata: Rc::default(),
        })
    }

    pub(super) fn property(&self, property: Property) -> Option<String> {
        let attribute = match property {
            Property::RouteName => return Some(self.route.borrow().clone()),
            Property::Protocol => Attribute::Protocol,
            Property::LocalAddress => Attribute::Address(Socket::DownstreamLocal),
            Property::RemoteAddress => Attribute::Address(Socket::DownstreamRemote),
            Property::DirectRemoteAddress => Attribute::Address(Socket::DownstreamDirect),
            Property::ServerName => Attribute::ServerName,
            Property::TlsVersion => Attribute::TlsVersion(Side::Downstream),
            Property::Cipher => Attribute::TlsCipher(Side::Downstream),
            Property::LocalUris => Attribute::LocalIdentity(Side::Downstream),
            Property::PeerUris => Attribute::PeerIdentity(Side::Downstream),
            Property::PeerDnsNames => Attribute::PeerCertificate(Field::DnsNames),
            Property::PeerSubject => Attribute::PeerCertificate(Field::Subject),
            Property::PeerIssuer => Attribute::PeerCertificate(Field::Issuer),
            Property::PeerSerial => Attribute::PeerCertificate(Field::Serial),
            Property::PeerSha256 => Attribute::PeerCertificate(Field::Sha256),
            Property::PeerPem => Attribute::PeerCertificate(Field::Pem),
            Property::PeerNotBefore => Attribute::PeerCertificate(Field::NotBefore),
            Property::PeerNotAfter => Attribute::PeerCertificate(Field::NotAfter),
        };
        match self.record.value(&attribute)? {
            Fact::Text(text) => Some(text.into_owned()),
            Fact::Time(time) => Some(time.as_secs().to_string()),
            _ => None,
        }
    }

    /// Returns the metadata of one filter, or of all. What a script has set under the name of the JWT filter is not shown, so
    /// that a later script cannot take it for verified.
    pub(crate) fn dynamic_metadata(&self, filter: Option<&str>) -> Option<Map<String, Value>> {
        match filter {
            Some(JWT_METADATA) => self.verified_claims(),
            Some(_) => self.metadata.entries(filter),
            None => {
                let mut all = self.metadata.entries(None)?;
                all.remove(JWT_METADATA);
                all.extend(self.verified_claims().map(|claims| (JWT_METADATA.to_owned(), claims.into())));
                Some(all)
            }
        }
    }

    fn verified_claims(&self) -> Option<Map<String, Value>> {
        let mut all = Map::new();
        for (key, claims) in self.payloads.borrow().iter() {
            all.entry(key.clone()).or_insert_with(|| claims.payload().clone().into());
        }
        if let Some(claims) = &*self.claims.borrow() {
            let keys = std::iter::once(PAYLOAD).chain(claims.text("iss"));
            all.extend(keys.map(|key| (key.to_owned(), Value::from(claims.payload().clone()))));
        }
        (!all.is_empty()).then_some(all)
    }

    /// Returns one of the variables that Istio sets for its proxy. The environment of the process may have secrets.
    pub(super) fn variable(&self, name: &str) -> Option<String> {
        let config = &self.worker.shared.config;
        let own_name = &config.common.name;
        Some(match name {
            "HOSTNAME" | "POD_NAME" => {
                isthmus_mesh::name::unqualify_pod(own_name, &config.namespace).unwrap_or(own_name).to_owned()
            }
            "INSTANCE_IP" => config.application.to_string(),
            "ISTIO_META_CLUSTER_ID" => config.common.cluster.to_string(),
            "ISTIO_META_NODE_NAME" => config.node.clone(),
            "ISTIO_META_WORKLOAD_NAME" => config.workload().to_owned(),
            "POD_NAMESPACE" => config.namespace.clone(),
            "SERVICE_ACCOUNT" => config.service_account.clone(),
            _ => return None,
        })
    }
}

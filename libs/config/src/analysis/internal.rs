//! Tells messages apart for the other crates of Isthmus, because [`Message`] can gain no field. It may change in any release.

use std::collections::BTreeMap;

use isthmus_mesh::{model::ingress::OwnGateways, name::InvalidName, telemetry::MeshConfig};

use super::{Contents, InputFile, Message};
use crate::{
    compile::{
        Finding,
        finding::Kind,
        internal::{missing_provider, names_absent_gateway},
    },
    resource::{Body, Document, Object},
};

/// What a message is about, where its code does not say so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A guard cannot be used or exceeds a limit, and proxies deny requests in its place.
    Denial,
    /// A selector or a policy names one of the mesh's own gateways by names that the gateway does not have.
    GatewayNames,
    /// The mesh configuration has no fitting provider of this name.
    MissingProvider(String),
}

/// The cause of each message that has one.
pub type Causes = BTreeMap<Message, Cause>;

/// Returns the messages of [`super::analyze`] for the namespace `default`, and their causes.
///
/// # Errors
/// Fails if the files cannot be compiled at all.
pub fn messages_and_causes(files: &[InputFile]) -> Result<(Vec<Message>, Causes), InvalidName> {
    let mut contents = Contents::default();
    files.iter().for_each(|file| contents.add_file(file, "default"));
    contents.analyze().map(|(analysis, causes)| (analysis.messages, causes))
}

impl Cause {
    pub(super) fn of(
        finding: &Finding,
        document: &Document,
        config: &MeshConfig,
        gateways: &OwnGateways,
    ) -> Option<Self> {
        let object = document.object.as_ref()?;
        if is_denial(finding.kind, document, object) {
            Some(Self::Denial)
        } else if names_absent_gateway(finding, object, gateways) {
            Some(Self::GatewayNames)
        } else {
            missing_provider(finding, object, config).map(|name| Self::MissingProvider(name.to_owned()))
        }
    }
}

fn is_denial(kind: Kind, document: &Document, object: &Object) -> bool {
    match (kind, &object.body) {
        // An invalid security policy tells of its denial in its error.
        (Kind::DeniesAll, Body::Security(_)) => document.errors.is_empty(),
        (Kind::DeniesAll, _) => true,
        (Kind::FullyInvalid, Body::EnvoyFilter(_) | Body::TrafficExtension(_) | Body::RateLimit(_)) => {
            object.guard().is_some()
        }
        _ => false,
    }
}

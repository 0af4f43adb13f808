//! The certificate of a client, for headers, logs and expressions.

use std::{cell::OnceCell, rc::Rc};

use isthmus_mesh::telemetry::attribute::{CertificateField, Value};
use rustls_pki_types::CertificateDer;

use crate::tls::servers::ClientCertificate;

/// It is parsed when something first reads it, which for most connections is never.
pub(crate) struct PeerCertificate {
    der: Box<[u8]>,
    parsed: OnceCell<Option<Box<ClientCertificate>>>,
}

impl PeerCertificate {
    /// Keeps the first certificate of a chain. `None`: the client has shown none.
    pub(crate) fn of(chain: &[CertificateDer<'_>]) -> Option<Rc<Self>> {
        Some(Rc::new(Self { der: chain.first()?.as_ref().into(), parsed: OnceCell::new() }))
    }

    /// Returns a field, unless the certificate lacks it.
    pub(super) fn value(&self, field: CertificateField) -> Option<Value<'_>> {
        self.parsed()?.value(field)
    }

    pub(crate) fn parsed(&self) -> Option<&ClientCertificate> {
        self.parsed.get_or_init(|| ClientCertificate::parse(&self.der).map(Box::new)).as_deref()
    }
}

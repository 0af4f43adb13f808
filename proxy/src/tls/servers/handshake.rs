//! What a client has shown in a TLS handshake, for checks while its connection is open.

use std::{cell::RefCell, sync::Arc};

use rustls_pki_types::CertificateDer;

use super::acceptor::Acceptor;

/// A completed handshake.
pub(crate) struct Handshake {
    /// The last configuration that admitted the client.
    acceptor: RefCell<Arc<Acceptor>>,
    pub(crate) chain: Vec<CertificateDer<'static>>,
}

impl Handshake {
    pub(crate) fn new(acceptor: &Arc<Acceptor>, chain: &[CertificateDer<'static>]) -> Self {
        Self { acceptor: RefCell::new(Arc::clone(acceptor)), chain: chain.to_vec() }
    }

    /// Verifies the client again if the server has changed, such as by a new revocation list.
    pub(crate) fn is_admitted_by(&self, current: &Arc<Acceptor>) -> bool {
        let mut last = self.acceptor.borrow_mut();
        if !Arc::ptr_eq(&last, current) && current.admits(&self.chain) {
            *last = Arc::clone(current);
        }
        Arc::ptr_eq(&last, current)
    }
}

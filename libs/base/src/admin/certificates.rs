//! The certificates that this process depends on, for `GET /certificates` and the metric of their expiry.

use std::{
    fmt,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use prometheus::{
    core::{Collector, Desc},
    proto::MetricFamily,
};
use serde::Serialize;

use crate::{
    certificate::authority_key_id,
    identity::Identity,
    metrics::{Gauges, catalog},
};

type Validity = (SystemTime, SystemTime);
type ReadCertificate = Box<dyn Fn() -> (Validity, Option<String>) + Send + Sync>;

/// A list of certificates. Each is read when the list is shown. Clones share the list.
#[derive(Clone, Default)]
pub struct Certificates(Arc<Mutex<Vec<(&'static str, ReadCertificate)>>>);

/// One certificate, as `GET /certificates` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Row {
    /// `leaf`, `authority`, `webhook`, `istio` or `public`.
    pub certificate: &'static str,
    /// Unix time in seconds.
    pub not_before: u64,
    /// Unix time in seconds.
    pub not_after: u64,
    /// The identifier of the key that signed the certificate, in hexadecimal; only for the leaf.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authority: Option<String>,
}

impl Certificates {
    /// Adds a certificate. `validity` returns the start and the end of its validity.
    pub fn add(&self, name: &'static str, validity: impl Fn() -> (SystemTime, SystemTime) + Send + Sync + 'static) {
        self.0.lock().push((name, Box::new(move || (validity(), None))));
    }

    /// Removes a certificate that is no longer used.
    pub fn remove(&self, name: &str) {
        self.0.lock().retain(|(own, _)| *own != name);
    }

    /// Adds the certificate of this process.
    pub fn add_leaf(&self, identity: &Identity) {
        let identity = identity.clone();
        let read = move || {
            let leaf = identity.leaf();
            ((leaf.not_before, leaf.not_after), leaf.chain().first().and_then(authority_key_id))
        };
        self.0.lock().push(("leaf", Box::new(read)));
    }

    /// Returns all certificates.
    #[must_use]
    pub fn rows(&self) -> Vec<Row> {
        let unix = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let row = |(certificate, read): &(&'static str, ReadCertificate)| {
            let ((not_before, not_after), authority) = read();
            Row { certificate, not_before: unix(not_before), not_after: unix(not_after), authority }
        };
        self.0.lock().iter().map(row).collect()
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.rows())
    }
}

impl Collector for Certificates {
    fn desc(&self) -> Vec<&Desc> {
        Vec::new()
    }
    fn collect(&self) -> Vec<MetricFamily> {
        let mut gauges = Gauges::default();
        for row in self.rows() {
            gauges.set(&catalog::CERTIFICATE_EXPIRY, &[row.certificate], row.not_after as f64);
            gauges.set(&catalog::CERTIFICATE_START, &[row.certificate], row.not_before as f64);
        }
        gauges.families()
    }
}

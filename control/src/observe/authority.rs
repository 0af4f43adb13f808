//! The certificates of the local cluster, as its summary has them.

use std::{sync::Arc, time::Duration};

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use isthmus_ca::Ca;
use isthmus_dashboard::{
    api::{Leaves, OtherCertificate, Root, RootRole, Rotation, TrustDomain},
    summary::Trust,
};
use isthmus_runtime::{
    admin::Certificates,
    certificate,
    wall_clock::{millis, to_unix_ms},
};
use parking_lot::Mutex;

use crate::{api::CaStatus, config::Config, reconciler::Window};

/// The certificate authority of the cluster, and the other certificates of control.
pub struct Authority {
    ca: Ca,
    plugin: Option<Arc<Mutex<CaStatus>>>,
    certificates: Certificates,
    leaf_ttl: Duration,
    announce_duration: Duration,
}

impl Authority {
    /// Collects them. `plugin` is the status of the plugin CA, if one can be configured.
    #[must_use]
    pub fn new(config: &Config, ca: Ca, plugin: Option<Arc<Mutex<CaStatus>>>, certificates: Certificates) -> Self {
        Self { ca, plugin, certificates, leaf_ttl: config.leaf_ttl(), announce_duration: config.announce_duration() }
    }

    pub(super) fn describe(&self, window: &Window, last: &TrustDomain, now_ms: u64) -> Trust {
        let (roots, (count, soonest_ms)) = (self.roots(&last.roots), window.certificates);
        // When the next step is due is known only if this process saw the last one happen.
        let rotation = if roots == last.roots || last.roots.is_empty() {
            last.rotation.clone()
        } else {
            let is_announced = roots.iter().any(|root| root.role == RootRole::Announced);
            let wait = if is_announced { self.announce_duration } else { self.leaf_ttl };
            Some(Rotation { next_ms: Some(now_ms.saturating_add(millis(wait))), ..Rotation::default() })
        };
        let leaves = Leaves { count, lifetime_ms: millis(self.leaf_ttl), soonest_ms };
        let trusted = window.trusted_roots.iter().filter_map(|root| STANDARD.decode(root).ok());
        let webhook = self.certificates.rows().into_iter().find(|row| row.certificate == "webhook");
        Trust {
            domain: TrustDomain { roots, rotation, leaves, ..TrustDomain::default() },
            trusted: trusted.map(|root| fingerprint(&root)).collect(),
            webhook: webhook.map(|row| OtherCertificate {
                name: String::new(),
                not_before_ms: row.not_before.saturating_mul(1000),
                not_after_ms: row.not_after.saturating_mul(1000),
            }),
            refused: window.refused.clone(),
        }
    }

    fn roots(&self, last: &[Root]) -> Vec<Root> {
        let roots = self.ca.roots().into_iter().filter_map(|der| {
            let ((not_before, not_after), fingerprint) = (certificate::validity(&der).ok()?, fingerprint(&der));
            let known = last.iter().find(|root| root.fingerprint == fingerprint);
            let (role, source) = (RootRole::Retiring, known.map(|root| root.source.clone()).unwrap_or_default());
            Some(Root {
                fingerprint,
                role,
                source,
                not_before_ms: to_unix_ms(not_before),
                not_after_ms: to_unix_ms(not_after),
            })
        });
        let mut roots: Vec<_> = roots.collect();
        let [signer, others @ ..] = roots.as_mut_slice() else { return roots };
        signer.role = RootRole::Signing;
        signer.source = if self.ca.plugin_files().is_some() { "cacerts" } else { "own" }.into();
        // An intermediate may expire before its root.
        signer.not_after_ms = signer.not_after_ms.min(to_unix_ms(self.ca.validity().1));
        let is_announced = self.plugin.as_ref().is_some_and(|status| status.lock().announced);
        if let Some(newest) = others.iter_mut().filter(|_| is_announced).max_by_key(|root| root.not_before_ms) {
            (newest.role, newest.source) = (RootRole::Announced, "cacerts".into());
        }
        roots
    }
}

fn fingerprint(der: &[u8]) -> String {
    digest(&SHA256, der).as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

//! Roots by trust domain. A certificate chain is accepted only under the roots of its own trust domain, so the root of
//! one cluster cannot vouch for identities of another. Likewise, a cluster cannot revoke the certificates of another
//! for the rest of the mesh.

mod lineage;
mod revocation_list;

use std::{collections::BTreeMap, time::UNIX_EPOCH};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_types::{
    certificates::TrustBundles,
    name::{SpiffeId, TrustDomain},
    statement::REVOCATION_LIST_PREFIX,
};
use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime, pem::PemObject};

pub use self::{
    lineage::Lineage,
    revocation_list::{InvalidList, MAX_REVOCATION_BYTES, RevocationList},
};
use crate::{
    certificate,
    spiffe::{PeerRefused, claimed_spiffe_id},
};

/// The most roots of one trust domain. A rotation needs two.
const MAX_ROOTS: usize = 16;

/// The known roots and revocation lists of all trust domains.
#[derive(Clone, Debug, Default)]
pub struct TrustRoots {
    bundles: BTreeMap<TrustDomain, Bundle>,
    revocations: BTreeMap<TrustDomain, Vec<RevocationList>>,
    /// The trust domain whose lists apply to all peers.
    local: Option<TrustDomain>,
    refused: Vec<RefusedRoot>,
}

#[derive(Clone, Debug, Default)]
struct Bundle {
    roots: Vec<CertificateDer<'static>>,
    anchors: Vec<TrustAnchor<'static>>,
    /// The expiry of each root.
    expiries: Vec<UnixTime>,
}

/// A root or revocation list that was left out. The others are in force.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an entry in the bundle of trust domain {trust_domain} is left out: {reason}")]
pub struct RefusedRoot {
    /// The trust domain of the root.
    pub trust_domain: TrustDomain,
    /// Its fault.
    pub reason: String,
}

impl TrustRoots {
    /// Creates an empty set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates the set from the feed's model. Invalid roots are left out and listed in [`TrustRoots::refused`].
    #[must_use]
    pub fn from_model(trust: &TrustBundles) -> Self {
        let mut roots = Self::new();
        for (domain, texts) in &trust.roots {
            roots.add_revocation_lists(domain, texts);
            for text in texts.iter().filter(|text| !text.starts_with(REVOCATION_LIST_PREFIX)) {
                match STANDARD.decode(text) {
                    Ok(der) => roots.add(domain, CertificateDer::from(der)),
                    Err(error) => roots.refuse(domain, format!("not base64: {error}")),
                }
            }
        }
        roots
    }

    /// Converts the roots to the feed's model.
    #[must_use]
    pub fn to_model(&self) -> TrustBundles {
        let encode = |bundle: &Bundle| bundle.roots.iter().map(|root| STANDARD.encode(root)).collect();
        TrustBundles { roots: self.bundles.iter().map(|(domain, bundle)| (domain.clone(), encode(bundle))).collect() }
    }

    /// Creates a set with the roots of one trust domain, from PEM texts.
    #[must_use]
    pub fn from_pem<'a>(domain: &TrustDomain, texts: impl IntoIterator<Item = &'a str>) -> Self {
        let mut roots = Self::new();
        for root in texts.into_iter().flat_map(|text| CertificateDer::pem_slice_iter(text.as_bytes())) {
            match root {
                Ok(root) => roots.add(domain, root),
                Err(error) => roots.refuse(domain, format!("not PEM: {error}")),
            }
        }
        roots
    }

    /// Creates a set with the roots of one trust domain.
    #[must_use]
    pub fn for_domain(domain: &TrustDomain, roots: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let mut all = Self::new();
        roots.into_iter().for_each(|root| all.add(domain, root));
        all
    }

    /// Adds a root to a trust domain, or lists it as refused.
    pub fn add(&mut self, domain: &TrustDomain, root: CertificateDer<'static>) {
        let anchor = match webpki::anchor_from_trusted_cert(&root) {
            Ok(anchor) => anchor.to_owned(),
            Err(error) => return self.refuse(domain, format!("not a certificate: {error}")),
        };
        let end = match certificate::validity(&root) {
            Ok((_, end)) => UnixTime::since_unix_epoch(end.duration_since(UNIX_EPOCH).unwrap_or_default()),
            Err(error) => return self.refuse(domain, error.to_string()),
        };
        let bundle = self.bundles.entry(domain.clone()).or_default();
        if bundle.roots.contains(&root) {
            return;
        }
        if bundle.roots.len() >= MAX_ROOTS {
            return self.refuse(domain, format!("the domain has {MAX_ROOTS} roots already"));
        }
        bundle.roots.push(root);
        bundle.anchors.push(anchor);
        bundle.expiries.push(end);
    }

    /// Adds the revocation lists among the entries of a trust bundle. The cluster that published them has verified
    /// their signatures; others do not know the root above its intermediate certificate.
    pub fn add_revocation_lists(&mut self, domain: &TrustDomain, entries: &[String]) {
        for text in entries.iter().filter_map(|entry| entry.strip_prefix(REVOCATION_LIST_PREFIX)) {
            let der = STANDARD.decode(text).unwrap_or_default();
            let used: usize = self.revocation_lists(domain).iter().map(|list| list.der().len()).sum();
            if used + der.len() > MAX_REVOCATION_BYTES {
                return self.refuse(domain, InvalidList::TooLarge.to_string());
            }
            match RevocationList::from_der(&der) {
                Ok(list) => self.revocations.entry(domain.clone()).or_default().push(list),
                Err(error) => self.refuse(domain, error.to_string()),
            }
        }
    }

    /// Applies the lists of the local trust domain to all peers, as Istio does: a root that clusters share may revoke
    /// the intermediate certificate of any of them.
    #[must_use]
    pub fn with_local_domain(self, domain: &TrustDomain) -> Self {
        Self { local: Some(domain.clone()), ..self }
    }

    /// Returns the revocation lists of a trust domain.
    #[must_use]
    pub fn revocation_lists(&self, domain: &TrustDomain) -> &[RevocationList] {
        self.revocations.get(domain).map_or(&[], Vec::as_slice)
    }

    /// Returns the lists that apply to the certificates of a trust domain.
    fn lists_for<'a>(&'a self, domain: &'a TrustDomain) -> impl Iterator<Item = &'a RevocationList> {
        let publishers = self.local.iter().filter(move |local| *local != domain).chain([domain]);
        publishers.flat_map(|publisher| self.revocation_lists(publisher))
    }

    /// Returns the roots of a trust domain that no list names.
    pub fn unrevoked_roots<'a>(&'a self, domain: &'a TrustDomain) -> impl Iterator<Item = &'a CertificateDer<'static>> {
        self.roots(domain).iter().filter(move |root| {
            certificate::parse(root).is_ok_and(|root| !self.lists_for(domain).any(|list| list.revokes(&root)))
        })
    }

    /// Checks that a chain which has passed a handshake is still trusted. Its expiry and the retirement of its root do
    /// not count.
    ///
    /// # Errors
    /// [`PeerRefused::UnknownDomain`], [`PeerRefused::Revoked`].
    pub fn check_open(&self, chain: &[CertificateDer<'_>]) -> Result<(), PeerRefused> {
        self.check_open_since(chain, None)
    }

    /// As [`TrustRoots::check_open`], for a chain that may lead to one of the `earlier` roots.
    pub(crate) fn check_open_since(
        &self,
        chain: &[CertificateDer<'_>],
        earlier: Option<&Self>,
    ) -> Result<(), PeerRefused> {
        let leaf = chain.first().ok_or_else(|| PeerRefused::NotACertificate { reason: "the chain is empty".into() })?;
        let id = claimed_spiffe_id(leaf)?;
        if self.roots(id.trust_domain()).is_empty() {
            return Err(PeerRefused::UnknownDomain { domain: id.trust_domain().clone(), id });
        }
        self.check_revocation(&id, chain, earlier)
    }

    pub(crate) fn check_revocation<'a>(
        &self,
        id: &SpiffeId,
        chain: impl IntoIterator<Item = &'a CertificateDer<'a>>,
        earlier: Option<&Self>,
    ) -> Result<(), PeerRefused> {
        let domain = id.trust_domain();
        let lists: Vec<_> = self.lists_for(domain).collect();
        if lists.is_empty() {
            return Ok(());
        }
        let chain: Result<Vec<_>, _> = chain.into_iter().map(certificate::parse).collect();
        let chain = chain.map_err(|error| PeerRefused::Unusable { id: id.clone(), reason: error.to_string() })?;
        let roots = earlier.into_iter().chain([self]).flat_map(|trust| trust.roots(domain));
        let roots: Vec<_> = roots.flat_map(certificate::parse).collect();
        match revocation_list::find_revoked(&lists, &chain, &roots) {
            Some(serial) => Err(PeerRefused::Revoked { id: id.clone(), serial }),
            None => Ok(()),
        }
    }

    /// Replaces the roots of a trust domain.
    pub fn replace(&mut self, domain: &TrustDomain, roots: impl IntoIterator<Item = CertificateDer<'static>>) {
        self.bundles.remove(domain);
        roots.into_iter().for_each(|root| self.add(domain, root));
    }

    fn refuse(&mut self, domain: &TrustDomain, reason: String) {
        self.refused.push(RefusedRoot { trust_domain: domain.clone(), reason });
    }

    /// Returns the roots of a trust domain. It is unknown if there are none.
    #[must_use]
    pub fn roots(&self, domain: &TrustDomain) -> &[CertificateDer<'static>] {
        self.bundles.get(domain).map_or(&[], |bundle| &bundle.roots)
    }

    /// Returns the same roots in the form that the verifier needs.
    #[must_use]
    pub fn anchors(&self, domain: &TrustDomain) -> &[TrustAnchor<'static>] {
        self.bundles.get(domain).map_or(&[], |bundle| &bundle.anchors)
    }

    /// Returns the expiry of a root, or the latest one if several certificates have its key. An intermediate that is
    /// used as the root of its cluster may expire early, and a path to a root above it would not show that.
    pub(crate) fn expiry(&self, domain: &TrustDomain, anchor: &TrustAnchor<'_>) -> Option<UnixTime> {
        let bundle = self.bundles.get(domain)?;
        let same = bundle.anchors.iter().zip(&bundle.expiries).filter(|(known, _)| *known == anchor);
        same.map(|(_, end)| *end).max()
    }

    /// Returns all trust domains that have a root.
    pub fn domains(&self) -> impl Iterator<Item = &TrustDomain> {
        self.bundles.keys()
    }

    /// Returns the roots that were left out.
    #[must_use]
    pub fn refused(&self) -> &[RefusedRoot] {
        &self.refused
    }

    /// Copies the roots of `domain` from `other` if this set has none, so that the local trust domain is never
    /// forgotten.
    pub(crate) fn retain_domain(&mut self, domain: &TrustDomain, other: &Self) {
        if self.bundles.contains_key(domain) {
            return;
        }
        if let Some(bundle) = other.bundles.get(domain) {
            self.bundles.insert(domain.clone(), bundle.clone());
        }
    }

    /// Returns true if both sets have the same roots and revocation lists.
    #[must_use]
    pub fn same_roots(&self, other: &Self) -> bool {
        self.revocations == other.revocations
            && self.bundles.len() == other.bundles.len()
            && self.bundles.iter().all(|(domain, bundle)| other.roots(domain) == bundle.roots)
    }
}

/// Returns true if two roots have the same key. Its owner can sign identities under both.
#[must_use]
pub fn same_key(first: &CertificateDer<'_>, second: &CertificateDer<'_>) -> bool {
    match (webpki::anchor_from_trusted_cert(first), webpki::anchor_from_trusted_cert(second)) {
        (Ok(first), Ok(second)) => first.subject_public_key_info == second.subject_public_key_info,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_root_is_reported_and_the_others_are_used() {
        let domain: TrustDomain = "east.mesh".parse().unwrap();
        let trust = TrustBundles { roots: [(domain.clone(), vec!["!".into(), STANDARD.encode(b"no der")])].into() };
        let roots = TrustRoots::from_model(&trust);
        assert!(roots.roots(&domain).is_empty());
        assert_eq!(roots.refused().len(), 2);
        assert!(roots.refused()[0].to_string().contains("east.mesh"));
    }
}

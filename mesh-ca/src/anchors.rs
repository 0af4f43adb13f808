//! The trust anchors of a cluster: the certificates under which its leaves are accepted. They are the current signer,
//! one that is announced, and earlier ones whose leaves are still valid. They are stored in `anchors.json`, so that a
//! restarted control still trusts what it issued.
//!
//! All replicas of control use one list. Each replica extends the expiry of its signer and of the one it announces.
//! Merging two lists keeps every certificate with its later expiry, so the order of merging does not matter and no
//! extension is lost. A certificate that no replica extends expires.
//!
//! A renewal of the signer with the same key takes the place of its old certificate, so renewals do not fill the list.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_base::{
    certificate,
    disk::{self, DiskError, internal::is_out_of_space},
};
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use crate::{CaError, signer::is_same_authority};

/// The name of the file.
pub(crate) const FILE: &str = "anchors.json";
/// The format of the file.
const FORMAT_VERSION: u32 = 1;
/// The largest number of trust anchors, which is also the most that other clusters accept for one trust domain
/// (`runtime::trust`). Those that expire first are dropped.
const MAX_ANCHORS: usize = 16;
/// An expiry is extended this long before it has to be, because replicas check some seconds apart and their clocks
/// differ a little.
const CLOCK_MARGIN: Duration = Duration::from_secs(60);
/// An expiry is extended by this fraction of a leaf's lifetime at a time, because all replicas read each write.
const EXTENSIONS_PER_LEAF_TTL: u32 = 24;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredAnchor {
    certificate: String,
    /// The time until which leaves signed by it may be valid, in Unix seconds.
    #[serde(default)]
    #[serde(rename = "until")]
    expires_at: Option<u64>,
}

/// Certificates with their expiries, latest first. The signer has the latest expiry of all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct AnchorList(Vec<(String, u64)>);

impl AnchorList {
    fn from_expiries(expiries: BTreeMap<String, u64>) -> Self {
        let mut anchors: Vec<_> = expiries.into_iter().collect();
        anchors.sort_by_key(|(certificate, expiry)| (Reverse(*expiry), certificate.clone()));
        anchors.truncate(MAX_ANCHORS);
        Self(anchors)
    }

    fn expiries(&self) -> BTreeMap<String, u64> {
        self.0.iter().cloned().collect()
    }

    /// Returns the union of both lists, each certificate with its later expiry.
    fn merged(&self, other: &Self) -> Self {
        let mut expiries = self.expiries();
        for (certificate, expiry) in &other.0 {
            let latest = expiries.entry(certificate.clone()).or_default();
            *latest = (*latest).max(*expiry);
        }
        Self::from_expiries(expiries)
    }

    /// Returns the list in which `certificate` expires at `new_expiry`, if it expired before `min_expiry` so far.
    fn extended(&self, certificate: &str, min_expiry: u64, new_expiry: u64) -> Self {
        let mut expiries = self.expiries();
        let expiry = expiries.entry(certificate.to_owned()).or_default();
        if *expiry < min_expiry {
            *expiry = new_expiry;
        }
        Self::from_expiries(expiries)
    }

    /// Returns the list in which `certificate` expires after all others.
    fn with_signer(&self, certificate: &str) -> Self {
        let latest = self.0.iter().filter(|(other, _)| other != certificate).map(|(_, expiry)| *expiry).max();
        let min_expiry = latest.map_or(0, |latest| latest.saturating_add(1));
        self.extended(certificate, min_expiry, min_expiry)
    }

    /// Returns the list in which `signer` stands for all certificates of the same authority, with their latest expiry.
    fn with_renewals_folded(&self, signer: &[u8]) -> Self {
        let is_same =
            |(text, _): &(String, u64)| STANDARD.decode(text).is_ok_and(|der| is_same_authority(&der, signer));
        let (same, mut others): (BTreeMap<_, _>, BTreeMap<_, _>) = self.0.iter().cloned().partition(is_same);
        if let Some(expiry) = same.into_values().max() {
            others.insert(STANDARD.encode(signer), expiry);
        }
        Self::from_expiries(others)
    }

    fn has_certificates_of(&self, other: &Self) -> bool {
        self.0.iter().map(|(certificate, _)| certificate).eq(other.0.iter().map(|(certificate, _)| certificate))
    }

    fn unexpired(&self, now: u64) -> Self {
        Self(self.0.iter().filter(|(_, expiry)| *expiry > now).cloned().collect())
    }
}

/// The trust anchors of a cluster, the signer first.
pub(crate) struct Anchors {
    file: PathBuf,
    list: AnchorList,
    /// True while a full disk has earlier expiries than `list`.
    is_unsaved: bool,
    /// The longest lifetime of a leaf. An anchor stays for this long after its last signature.
    leaf_ttl: Duration,
}

impl Anchors {
    pub(crate) fn open(dir: &Path, leaf_ttl: Duration, now: SystemTime) -> Result<Self, CaError> {
        let mut anchors = Self { file: dir.join(FILE), list: AnchorList::default(), is_unsaved: false, leaf_ttl };
        if let Some(bytes) = disk::read(&anchors.file)? {
            anchors.list = anchors.parse(&bytes, now)?;
        }
        Ok(anchors)
    }

    /// Adds the certificate that is to sign next. Fails if the list is full.
    pub(crate) fn announce(&mut self, der: &CertificateDer<'_>, now: SystemTime) -> Result<(), CaError> {
        let certificate = STANDARD.encode(der);
        let min_expiry = unix_seconds(now + self.leaf_ttl / 2);
        let new_expiry = unix_seconds(now + self.leaf_ttl);
        let list = self.list.extended(&certificate, min_expiry, new_expiry);
        if list.0.iter().all(|(existing, _)| *existing != certificate) {
            return Err(CaError::TooManyAnchors { max: MAX_ANCHORS });
        }
        self.persist(list)
    }

    /// Makes this certificate the signer, or extends its expiry if it signs already.
    pub(crate) fn set_signer(&mut self, der: &CertificateDer<'_>, now: SystemTime) -> Result<(), CaError> {
        let certificate = STANDARD.encode(der);
        let min_ttl = self.leaf_ttl + CLOCK_MARGIN;
        let extension = (self.leaf_ttl / EXTENSIONS_PER_LEAF_TTL).max(Duration::from_secs(1));
        let list = self.list.with_renewals_folded(der).extended(
            &certificate,
            unix_seconds(now + min_ttl),
            unix_seconds(now + min_ttl + extension),
        );
        self.persist(list.with_signer(&certificate))
    }

    /// Removes the certificates whose leaves have all expired.
    pub(crate) fn remove_expired(&mut self, now: SystemTime) -> Result<(), CaError> {
        self.persist(self.list.unexpired(unix_seconds(now)))
    }

    /// Removes what only takes up room: other certificates of the signer's authority, and certificates that have expired
    /// themselves. An authority may live for less than a leaf is allowed to.
    pub(crate) fn remove_needless(&mut self, signer: &[u8], now: SystemTime) -> Result<(), CaError> {
        self.persist(self.list.with_renewals_folded(signer))?;
        self.remove(|der| {
            der != signer && certificate::validity(&der.into()).is_ok_and(|(_, end)| end + CLOCK_MARGIN < now)
        })
    }

    /// Removes certificates before they expire.
    pub(crate) fn remove(&mut self, is_removed: impl Fn(&[u8]) -> bool) -> Result<(), CaError> {
        let mut list = self.list.clone();
        list.0.retain(|(text, _)| !STANDARD.decode(text).is_ok_and(|der| is_removed(&der)));
        self.persist(list)
    }

    /// Adds the certificates and later expiries of another list. Expired certificates are ignored.
    pub(crate) fn merge(&mut self, bytes: &[u8], now: SystemTime) -> Result<(), CaError> {
        let other = self.parse(bytes, now)?;
        self.persist(self.list.merged(&other.unexpired(unix_seconds(now))))
    }

    fn persist(&mut self, list: AnchorList) -> Result<(), CaError> {
        if list == self.list && !self.is_unsaved {
            return Ok(());
        }
        let written = disk::write_atomic(&self.file, &serialize(&self.file, &list)?);
        self.adopt(list, written)
    }

    /// Uses a list after the attempt to write it.
    fn adopt(&mut self, list: AnchorList, written: Result<(), DiskError>) -> Result<(), CaError> {
        match written {
            Ok(()) => self.is_unsaved = false,
            // The signer's expiry is due every hour, so control would otherwise hardly ever start on a full disk. The file
            // still has the same certificates, and the next start extends the signer's expiry again.
            Err(error) if is_out_of_space(&error) && list.has_certificates_of(&self.list) => {
                if !std::mem::replace(&mut self.is_unsaved, true) {
                    tracing::warn!(%error, "the expiries of the trust anchors are stored once the disk has room");
                }
            }
            Err(error) => return Err(error.into()),
        }
        self.list = list;
        Ok(())
    }

    /// Returns the content of the file.
    pub(crate) fn to_bytes(&self) -> Result<Vec<u8>, CaError> {
        serialize(&self.file, &self.list)
    }

    pub(crate) fn certificates(&self) -> Vec<CertificateDer<'static>> {
        let der = |(text, _): &(String, u64)| STANDARD.decode(text).ok();
        self.list.0.iter().filter_map(der).map(CertificateDer::from).collect()
    }

    /// Parses a list. Files of earlier releases have no expiry for the signer.
    fn parse(&self, bytes: &[u8], now: SystemTime) -> Result<AnchorList, CaError> {
        let stored: Vec<StoredAnchor> = disk::parse_versioned(&self.file, FORMAT_VERSION, bytes)?;
        let default_expiry = unix_seconds(now + self.leaf_ttl);
        let expiries =
            stored.into_iter().map(|anchor| (anchor.certificate, anchor.expires_at.unwrap_or(default_expiry)));
        Ok(AnchorList::from_expiries(expiries.collect()))
    }
}

fn serialize(file: &Path, list: &AnchorList) -> Result<Vec<u8>, CaError> {
    let stored = |(certificate, expiry): &(String, u64)| StoredAnchor {
        certificate: certificate.clone(),
        expires_at: Some(*expiry),
    };
    Ok(disk::encode_versioned(file, FORMAT_VERSION, &list.0.iter().map(stored).collect::<Vec<_>>())?)
}

/// Merges two files. Returns `None` if one of them cannot be parsed.
pub(crate) fn merge_files(local: &[u8], shared: &[u8]) -> Option<Vec<u8>> {
    let file = Path::new(FILE);
    // A certificate without an expiry gets the lowest here. The replica that signs with it extends it.
    let parse = |bytes: &[u8]| {
        let stored: Vec<StoredAnchor> = disk::parse_versioned(file, FORMAT_VERSION, bytes).ok()?;
        let expiries = stored.into_iter().map(|anchor| (anchor.certificate, anchor.expires_at.unwrap_or_default()));
        Some(AnchorList::from_expiries(expiries.collect()))
    };
    serialize(file, &parse(local)?.merged(&parse(shared)?)).ok()
}

fn unix_seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LEAF_TTL: Duration = Duration::from_secs(2400);

    fn der(byte: u8) -> CertificateDer<'static> {
        CertificateDer::from(vec![byte])
    }

    #[test]
    fn a_replaced_signer_stays_trusted_while_its_leaves_live_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let now = SystemTime::now();
        let open = || Anchors::open(dir.path(), LEAF_TTL, now).unwrap();
        let [old, new] = [1, 2].map(der);
        let mut anchors = open();
        anchors.set_signer(&old, now).unwrap();
        assert_eq!(open().certificates(), std::slice::from_ref(&old));
        anchors.announce(&new, now).unwrap();
        assert_eq!(open().certificates(), [old.clone(), new.clone()]);
        anchors.set_signer(&new, now).unwrap();
        let mut reopened = open();
        assert_eq!(reopened.certificates(), [new.clone(), old]);
        reopened.remove_expired(now + LEAF_TTL).unwrap();
        reopened.set_signer(&new, now + LEAF_TTL).unwrap();
        assert_eq!(reopened.certificates().len(), 2);
        reopened.remove_expired(now + LEAF_TTL * 2).unwrap();
        assert_eq!(open().certificates(), [new]);
    }

    #[test]
    fn a_full_disk_delays_the_record_of_a_later_expiry_and_refuses_a_new_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let now = SystemTime::now();
        let open = || Anchors::open(dir.path(), LEAF_TTL, now).unwrap();
        let disk_is_full = || {
            let source = std::io::ErrorKind::StorageFull.into();
            Err(DiskError::Io { doing: "write", path: FILE.into(), hint: "", source })
        };
        let mut anchors = open();
        anchors.set_signer(&der(1), now).unwrap();
        let later = unix_seconds(now + LEAF_TTL * 10);
        let with_other = anchors.list.extended(&STANDARD.encode(der(2)), later, later);
        assert!(anchors.adopt(with_other, disk_is_full()).is_err());
        let extended = anchors.list.extended(&STANDARD.encode(der(1)), later, later);
        anchors.adopt(extended.clone(), disk_is_full()).unwrap();
        assert_eq!(anchors.list, extended);
        anchors.remove_expired(now).unwrap();
        assert_eq!(open().list, extended);
    }

    #[test]
    fn the_expiry_of_the_signer_is_extended_rarely_and_always_outlasts_its_leaves() {
        let dir = tempfile::tempdir().unwrap();
        let start = SystemTime::now();
        let mut anchors = Anchors::open(dir.path(), LEAF_TTL, start).unwrap();
        let mut written = std::collections::BTreeSet::new();
        for seconds in (0..2400).step_by(10) {
            let now = start + Duration::from_secs(seconds);
            anchors.set_signer(&der(1), now).unwrap();
            assert!(anchors.list.0[0].1 > unix_seconds(now + LEAF_TTL + Duration::from_secs(10)));
            written.insert(anchors.to_bytes().unwrap());
        }
        assert!((2..=24).contains(&written.len()), "{}", written.len());
    }

    #[test]
    fn an_anchor_above_the_limit_is_refused_and_the_signer_stays() {
        let dir = tempfile::tempdir().unwrap();
        let now = SystemTime::now();
        let mut anchors = Anchors::open(dir.path(), LEAF_TTL, now).unwrap();
        for byte in 0..u8::try_from(MAX_ANCHORS).unwrap() {
            anchors.set_signer(&der(byte), now).unwrap();
        }
        let before = anchors.certificates();
        assert!(matches!(anchors.announce(&der(99), now), Err(CaError::TooManyAnchors { .. })));
        assert_eq!(anchors.certificates(), before);
        assert_eq!(before[0], der(15));
    }

    #[test]
    fn a_file_without_expiries_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let text = r#"{"version":1,"body":[{"certificate":"AQ=="},{"certificate":"Ag==","until":9}]}"#;
        std::fs::write(dir.path().join(FILE), text).unwrap();
        let mut anchors = Anchors::open(dir.path(), LEAF_TTL, SystemTime::now()).unwrap();
        assert_eq!(anchors.certificates(), [der(1), der(2)]);
        anchors.remove_expired(SystemTime::now()).unwrap();
        assert_eq!(anchors.certificates(), [der(1)]);
    }

    fn lists() -> impl Strategy<Value = AnchorList> {
        // More certificates than the limit, some with equal expiries.
        proptest::collection::btree_map(0u8..24, 1u64..30, 0..24).prop_map(|expiries| {
            AnchorList::from_expiries(expiries.into_iter().map(|(byte, at)| (format!("c{byte}"), at)).collect())
        })
    }

    proptest! {
        #[test]
        fn the_order_of_merging_does_not_matter(a in lists(), b in lists(), c in lists()) {
            prop_assert_eq!(a.merged(&b), b.merged(&a));
            prop_assert_eq!(a.merged(&b).merged(&c), a.merged(&b.merged(&c)));
            prop_assert_eq!(a.merged(&a), a.clone());
            prop_assert_eq!(a.merged(&b).merged(&b), a.merged(&b));
        }

        #[test]
        fn merging_drops_certificates_and_expiries_only_above_the_limit(a in lists(), b in lists()) {
            let merged = a.merged(&b);
            let both = [&a.0[..], &b.0[..]].concat();
            let dropped = |(name, expiry): &&(String, u64)| !merged.0.iter().any(|(other, at)| other == name && at >= expiry);
            for (_, expiry) in both.iter().filter(dropped) {
                prop_assert!(merged.0.len() == MAX_ANCHORS && merged.0.iter().all(|(_, at)| at >= expiry));
            }
        }

        #[test]
        fn the_signer_comes_first_and_the_others_stay_as_they_are(a in lists(), byte in 0u8..24) {
            let name = format!("c{byte}");
            let list = a.with_signer(&name);
            prop_assert_eq!(&list.0[0].0, &name);
            for other in list.0.iter().skip(1) {
                prop_assert!(a.0.contains(other) && other.1 < list.0[0].1);
            }
        }
    }
}

//! The hosts of a cluster's ingresses as a part of its summary. Releases before 0.5.0 neither send nor read it.

use isthmus_mesh::public_host::{PublicHost, PublicHosts};

use super::part::{Content, InvalidSummary, Part, require};
use crate::words::clip;

/// The length of a name, an origin or a reason, in characters.
const MAX_TEXT: usize = 400;
/// The most visits a second.
const MAX_RATE: f64 = 1e9;

impl Part<PublicHosts> {
    /// Returns false for a cluster of an older release.
    pub(crate) fn is_reported(&self) -> bool {
        !self.bytes().is_empty()
    }
}

impl Content for PublicHosts {
    const MAX_SIZE: usize = 12 << 10;

    fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidSummary> {
        let mut all: Self = serde_json::from_slice(bytes)?;
        all.truncate(Self::MAX_HOSTS);
        all.hosts.shrink_to_fit();
        all.hosts.iter_mut().try_for_each(limit)?;
        Ok(all)
    }

    fn shrink(&mut self) {
        // Rules go first, because their digest is enough wherever the clusters agree.
        let listed = self.hosts.iter().rposition(|host| !host.rules.is_empty());
        match listed {
            Some(last) => self.hosts.iter_mut().skip(last / 4).for_each(|host| host.rules = vec![]),
            None => self.truncate(self.hosts.len() * 2 / 3),
        }
    }
}

fn limit(host: &mut PublicHost) -> Result<(), InvalidSummary> {
    let names = host.certificate.as_ref().map_or(0, |certificate| certificate.names.len());
    require(
        names.max(host.services.len()).max(host.routes.len()).max(host.rules.len()) <= PublicHosts::MAX_NAMES,
        "a list of a public host",
    )?;
    for rule in &mut host.rules {
        require(
            rule.services.len().max(rule.requests.path.len()) <= PublicHosts::MAX_NAMES,
            "a rule of a public host",
        )?;
        for text in rule.accepted.iter_mut().chain([&mut rule.origin]) {
            *text = clip(text, MAX_TEXT);
        }
    }
    host.rate = host.rate.clamp(0.0, MAX_RATE);
    let texts = [&mut host.name, &mut host.ingress, &mut host.credential];
    for text in texts.into_iter().chain(&mut host.routes).chain(&mut host.accepted) {
        *text = clip(text, MAX_TEXT);
    }
    Ok(())
}

//! The labels of hosts outside the mesh. Their number is limited, so that an application that calls many hosts, such as a
//! crawler, leaves room for the metrics of the mesh's services.

use std::{collections::HashMap, sync::Arc, time::Duration};

use super::labels::{DestinationService, truncate};

const MAX_HOSTS: usize = 256;

/// The hosts that a worker has called lately, with the time of the last call.
#[derive(Default)]
pub(crate) struct ExternalHosts(HashMap<Arc<str>, (Arc<DestinationService>, Duration)>);

impl ExternalHosts {
    /// Returns the labels of a host. `None`: there are too many.
    pub(crate) fn labels(&mut self, authority: &str, now: Duration) -> Option<Arc<DestinationService>> {
        let host = truncate(authority.rsplit('@').next()?);
        if !host.is_empty() && self.0.len() < MAX_HOSTS && !self.0.contains_key(host) {
            let labels = DestinationService::external(host);
            self.0.insert(Arc::clone(&labels.host), (Arc::new(labels), now));
        }
        let (labels, last_used) = self.0.get_mut(host)?;
        *last_used = now;
        Some(Arc::clone(labels))
    }

    pub(super) fn evict(&mut self, oldest: Duration) {
        self.0.retain(|_, (_, last_used)| *last_used >= oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_beyond_the_limit_have_no_label_until_others_are_unused() {
        let (mut hosts, later) = (ExternalHosts::default(), Duration::from_secs(9));
        let named = (0..1000).filter_map(|number| hosts.labels(&format!("{number}.test"), Duration::ZERO));
        assert_eq!(named.count(), MAX_HOSTS);
        assert_eq!(&*hosts.labels("user:password@7.test", later).unwrap().host, "7.test");
        hosts.evict(later);
        assert!(hosts.labels("999.test", later).is_some() && hosts.0.len() == 2);
    }
}

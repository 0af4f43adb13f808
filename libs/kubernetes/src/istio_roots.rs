//! Follows the two ConfigMaps in which Istio publishes its root certificates and its revocation lists.

use futures_util::{Stream, StreamExt, stream};
use isthmus_mesh::model::istio::Roots;
use isthmus_runtime::errors::root_cause;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client,
    runtime::{
        WatchStreamExt,
        watcher::{Event, watcher},
    },
};

use crate::watch::{WatchBackoff, watch_config};

/// An entry of a ConfigMap.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Entry {
    Certificates,
    RevocationLists,
}

impl Entry {
    fn config_map(self) -> &'static str {
        match self {
            Self::Certificates => "istio-ca-root-cert",
            Self::RevocationLists => "istio-ca-crl",
        }
    }

    fn key(self) -> &'static str {
        match self {
            Self::Certificates => "root-cert.pem",
            Self::RevocationLists => "ca-crl.pem",
        }
    }
}

/// Yields the roots of the Istio in a namespace whenever they change.
pub fn watch(client: &Client, namespace: &str) -> impl Stream<Item = Roots> + use<> {
    let [certificates, lists] = [Entry::Certificates, Entry::RevocationLists].map(|entry| {
        let config = watch_config().fields(&format!("metadata.name={}", entry.config_map()));
        let events = watcher(Api::namespaced(client.clone(), namespace), config).backoff(WatchBackoff::default());
        events.map(move |event| (entry, event))
    });
    let namespace = namespace.to_owned();
    let mut known = Known::default();
    stream::select(certificates, lists).filter_map(move |(entry, event)| {
        let name = entry.config_map();
        let roots = match event {
            Ok(event) => known.on_event(entry, event),
            Err(error) => {
                tracing::warn!(reason = root_cause(&error), "cannot read Istio's ConfigMap {namespace}/{name}");
                None
            }
        };
        if known.take_lacks_certificates() {
            tracing::error!(
                "the ConfigMap {namespace}/{name} has no root of Istio's, so new pods do not become ready; correct the \
                 value istio.namespace, or turn istio.coexist off"
            );
        }
        std::future::ready(roots)
    })
}

/// What has been read so far.
#[derive(Default)]
struct Known {
    certificates: Option<String>,
    /// `None` until their ConfigMap has been looked for. Roots without their lists would admit revoked peers meanwhile.
    revocation_lists: Option<String>,
    lacks_certificates: bool,
}

impl Known {
    fn on_event(&mut self, entry: Entry, event: Event<ConfigMap>) -> Option<Roots> {
        match (entry, event) {
            (_, Event::Apply(map) | Event::InitApply(map)) => {
                let text = map.data.and_then(|mut data| data.remove(entry.key())).unwrap_or_default();
                match entry {
                    Entry::RevocationLists => self.revocation_lists = Some(text),
                    Entry::Certificates if text.trim().is_empty() => return None,
                    Entry::Certificates => self.certificates = Some(text),
                }
            }
            (Entry::RevocationLists, Event::Delete(_)) => self.revocation_lists = Some(String::new()),
            (Entry::RevocationLists, Event::InitDone) => drop(self.revocation_lists.get_or_insert_default()),
            (Entry::Certificates, Event::InitDone) => self.lacks_certificates = self.certificates.is_none(),
            // istiod writes a deleted ConfigMap again. Only the end of the coexistence withdraws the roots.
            (Entry::Certificates, Event::Delete(_)) | (_, Event::Init) => return None,
        }
        Some(Roots { certificates: self.certificates.clone()?, revocation_lists: self.revocation_lists.clone()? })
    }

    fn take_lacks_certificates(&mut self) -> bool {
        std::mem::take(&mut self.lacks_certificates)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(entry: Entry, text: &str) -> ConfigMap {
        ConfigMap { data: Some([(entry.key().to_owned(), text.to_owned())].into()), ..ConfigMap::default() }
    }

    #[test]
    fn roots_wait_for_their_revocation_lists_and_outlive_their_config_map() {
        use Entry::{Certificates, RevocationLists};
        let roots = |lists: &str| Some(Roots { certificates: "root".into(), revocation_lists: lists.into() });
        let mut known = Known::default();
        assert_eq!(known.on_event(Certificates, Event::InitApply(with(Certificates, "root"))), None);
        assert_eq!(known.on_event(RevocationLists, Event::InitDone), roots(""));
        assert_eq!(known.on_event(Certificates, Event::Delete(ConfigMap::default())), None);
        assert_eq!(known.on_event(Certificates, Event::Apply(with(Certificates, "\n"))), None);
        assert_eq!(known.on_event(RevocationLists, Event::Apply(with(RevocationLists, "list"))), roots("list"));
        assert_eq!(known.on_event(RevocationLists, Event::Delete(ConfigMap::default())), roots(""));
    }
}

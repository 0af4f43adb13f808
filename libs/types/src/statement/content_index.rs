//! The contents of one cluster's statements. It is built as statements arrive, so that a change of one service costs
//! nothing for the others. Exports and summaries are [packed](super::packed).

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use serde::{Deserialize, Serialize};

use super::{Content, EXPORT_PREFIX, Export, SUMMARY_PREFIX, Summary, annex::Annex, export_key, packed::PackedContent};
use crate::{changed_keys::is_same, name::ServiceName, persistent_map::PersistentMap};

/// The export and the summaries of one service, by key.
pub type ServiceContents = BTreeMap<String, Arc<Content>>;

/// The contents of one cluster's statements. As JSON it is a map from key to content, without the annex.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, Arc<Content>>", into = "BTreeMap<String, Arc<Content>>")]
pub struct ContentIndex {
    packed: PersistentMap<Arc<str>, PackedContent>,
    /// What [`Self::services`] has made of `packed`. Control never asks for it.
    unpacked: OnceLock<PersistentMap<ServiceName, Arc<ServiceContents>>>,
    others: BTreeMap<String, Arc<Content>>,
    annex: Option<Arc<Annex>>,
}

impl ContentIndex {
    /// Sets the content under its key. Returns false if it was there already.
    pub fn insert(&mut self, content: Arc<Content>) -> bool {
        if let Some(packed) = PackedContent::new(&content) {
            return self.insert_packed(packed);
        }
        let key = content.key();
        if self.others.get(&key).is_some_and(|known| is_same(known, &content)) {
            return false;
        }
        self.others.insert(key, content);
        true
    }

    /// Sets an export or a summary under its key. Returns false if it was there already.
    pub fn insert_packed(&mut self, packed: PackedContent) -> bool {
        if self.packed.get(packed.key()) == Some(&packed) {
            return false;
        }
        self.unpacked.take();
        self.packed.insert(Arc::clone(packed.key()), packed);
        true
    }

    /// Removes the content under a key. Returns false if there was none.
    pub fn remove(&mut self, key: &str) -> bool {
        self.unpacked.take();
        self.packed.remove(key).is_some() || self.others.remove(key).is_some()
    }

    /// Returns true if there is a content under a key.
    #[must_use]
    pub fn contains_key(&self, key: &str) -> bool {
        self.packed.contains_key(key) || self.others.contains_key(key)
    }

    /// Returns the content under a key. For the key of an export or a summary, it costs what [`Self::services`] costs.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Arc<Content>> {
        match service_of_key(key) {
            Some(service) => self.services().get(&service)?.get(key),
            None => self.others.get(key),
        }
    }

    /// Returns the annex of the card. `None`: no card has arrived, or it has no annex.
    #[must_use]
    pub fn annex(&self) -> Option<&Arc<Annex>> {
        self.annex.as_ref().filter(|_| self.others.contains_key("card"))
    }

    /// Sets the annex of the card.
    pub fn set_annex(&mut self, annex: Option<Annex>) {
        self.annex = annex.map(Arc::new);
    }

    /// Returns the exports and summaries by key.
    #[must_use]
    pub fn packed(&self) -> &PersistentMap<Arc<str>, PackedContent> {
        &self.packed
    }

    /// Returns the export of a service, still packed.
    #[must_use]
    pub fn packed_export(&self, service: &ServiceName) -> Option<&PackedContent> {
        self.packed.get(export_key(service).as_str())
    }

    /// Returns the export of a service.
    #[must_use]
    pub fn export(&self, service: &ServiceName) -> Option<Export> {
        self.packed_export(service)?.export()
    }

    /// Returns the names of the exported services.
    pub fn exported_services(&self) -> impl Iterator<Item = ServiceName> {
        self.packed.with_prefix(EXPORT_PREFIX).filter_map(|(key, _)| service_of_key(key))
    }

    /// Returns the summaries of a service in the order of their keys.
    #[must_use]
    pub fn summaries(&self, service: &ServiceName) -> Vec<Summary> {
        self.packed.with_prefix(&summary_prefix(service)).filter_map(|(_, packed)| packed.summary()).collect()
    }

    /// Returns true if a service has a summary.
    #[must_use]
    pub fn has_summaries(&self, service: &ServiceName) -> bool {
        self.packed.with_prefix(&summary_prefix(service)).next().is_some()
    }

    /// Returns the exports and summaries by service. It unpacks all of them, and keeps the result until the next change.
    /// [`Self::export`] and [`Self::summaries`] unpack only what is asked for.
    #[must_use]
    pub fn services(&self) -> &PersistentMap<ServiceName, Arc<ServiceContents>> {
        self.unpacked.get_or_init(|| {
            let mut services = BTreeMap::<ServiceName, ServiceContents>::new();
            for (key, content) in self.unpack_all() {
                let Some(service) = content.service().cloned() else { continue };
                services.entry(service).or_default().insert(key, content);
            }
            services.into_iter().map(|(service, contents)| (service, Arc::new(contents))).collect()
        })
    }

    fn unpack_all(&self) -> impl Iterator<Item = (String, Arc<Content>)> {
        self.packed.iter().filter_map(|(key, packed)| Some((key.to_string(), Arc::new(packed.unpack()?))))
    }

    /// Returns what is neither an export nor a summary. There is little of it in any cluster.
    pub fn others(&self) -> impl Iterator<Item = &Arc<Content>> {
        self.others.values()
    }
}

fn summary_prefix(service: &ServiceName) -> String {
    format!("{SUMMARY_PREFIX}{service}/")
}

/// Returns the service in the key of an export or a summary.
#[must_use]
pub fn service_of_key(key: &str) -> Option<ServiceName> {
    let rest = key.strip_prefix(EXPORT_PREFIX).or_else(|| key.strip_prefix(SUMMARY_PREFIX))?;
    let mut parts = rest.splitn(3, '/');
    ServiceName::new(parts.next()?, parts.next()?).ok()
}

impl PartialEq for ContentIndex {
    fn eq(&self, other: &Self) -> bool {
        let Self { packed, unpacked: _, others, annex } = self;
        *packed == other.packed && *others == other.others && *annex == other.annex
    }
}

impl FromIterator<Arc<Content>> for ContentIndex {
    fn from_iter<I: IntoIterator<Item = Arc<Content>>>(contents: I) -> Self {
        let mut index = Self::default();
        for content in contents {
            index.insert(content);
        }
        index
    }
}

impl From<BTreeMap<String, Arc<Content>>> for ContentIndex {
    fn from(contents: BTreeMap<String, Arc<Content>>) -> Self {
        contents.into_values().collect()
    }
}

impl From<ContentIndex> for BTreeMap<String, Arc<Content>> {
    fn from(index: ContentIndex) -> Self {
        let mut contents: Self = index.unpack_all().collect();
        contents.extend(index.others);
        contents
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statement::{ClusterInfo, Consumers, Export};

    fn export(name: &str, consumers: Consumers) -> Arc<Content> {
        let (ports, labels, capacity) = Default::default();
        let service = ServiceName::new("shop", name).unwrap();
        Arc::new(Content::Export(Export { service, ports, consumers, labels, capacity, details: None }))
    }

    #[test]
    fn contents_are_found_by_key_and_by_service_and_survive_json() {
        let info = Arc::new(Content::ClusterInfo(ClusterInfo::default()));
        let mut index: ContentIndex =
            [export("cart", Consumers::All), export("api", Consumers::All), info].into_iter().collect();
        assert!(!index.insert(export("cart", Consumers::All)), "it has the same already");
        assert!(index.insert(export("cart", Consumers::Clusters(vec![]))));
        assert_eq!((index.services().len(), index.others().count()), (2, 1));
        assert!(index.get("export/shop/cart").is_some() && index.get("card").is_some());
        let json = serde_json::to_value(&index).unwrap();
        let keys: Vec<_> = json.as_object().unwrap().keys().cloned().collect();
        assert_eq!(keys, ["card", "export/shop/api", "export/shop/cart"]);
        assert_eq!(serde_json::from_value::<ContentIndex>(json).unwrap(), index);
        assert!(index.remove("export/shop/cart") && !index.remove("export/shop/cart"));
        assert!(index.remove("card") && !index.remove("summary/shop/api/z/g"));
        assert_eq!(index.services().len(), 1);
    }

    #[test]
    fn a_service_has_no_summaries_of_one_whose_name_begins_with_its_own() {
        let summary = serde_json::json!({
            "kind": "summary", "service": "shop/cart-2", "zone": "a", "group": "g", "labels": {}, "identities": [],
            "count": {"ready": 1, "draining": 0, "unready": 0, "unknown": 0}, "weight": 1,
        });
        let summary = Arc::new(serde_json::from_value(summary).unwrap());
        let index: ContentIndex = [export("cart", Consumers::All), summary].into_iter().collect();
        let [cart, other] = ["cart", "cart-2"].map(|name| ServiceName::new("shop", name).unwrap());
        assert!(index.export(&cart).is_some() && !index.has_summaries(&cart));
        assert!(index.export(&other).is_none() && index.summaries(&other).len() == 1);
        assert_eq!(Vec::from_iter(index.exported_services()), [cart]);
    }
}

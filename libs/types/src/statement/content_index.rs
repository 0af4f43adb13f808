//! The contents of one cluster's statements, with exports and summaries by service. It is built as statements arrive, so
//! that a change of one service costs nothing for the others.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Content, annex::Annex};
use crate::{changed_keys::is_same, name::ServiceName, persistent_map::PersistentMap};

/// The export and the summaries of one service, by key.
pub type ServiceContents = BTreeMap<String, Arc<Content>>;

/// The contents of one cluster's statements. As JSON it is a map from key to content, without the annex.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, Arc<Content>>", into = "BTreeMap<String, Arc<Content>>")]
pub struct ContentIndex {
    services: PersistentMap<ServiceName, Arc<ServiceContents>>,
    others: BTreeMap<String, Arc<Content>>,
    annex: Option<Arc<Annex>>,
}

impl ContentIndex {
    /// Sets the content under its key. Returns false if it was there already.
    pub fn insert(&mut self, content: Arc<Content>) -> bool {
        let key = content.key();
        if self.get(&key).is_some_and(|known| is_same(known, &content)) {
            return false;
        }
        match content.service() {
            Some(service) => {
                let service = service.clone();
                let mut contents = self.services.remove(&service).unwrap_or_default();
                Arc::make_mut(&mut contents).insert(key, content);
                self.services.insert(service, contents);
            }
            None => drop(self.others.insert(key, content)),
        }
        true
    }

    /// Removes the content under a key. Returns false if there was none.
    pub fn remove(&mut self, key: &str) -> bool {
        let Some(service) = service_of_key(key) else { return self.others.remove(key).is_some() };
        let Some(mut contents) = self.services.remove(&service) else { return false };
        let was_there = Arc::make_mut(&mut contents).remove(key).is_some();
        if !contents.is_empty() {
            self.services.insert(service, contents);
        }
        was_there
    }

    /// Returns the content under a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Arc<Content>> {
        match service_of_key(key) {
            Some(service) => self.services.get(&service)?.get(key),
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

    /// Returns the exports and summaries by service.
    #[must_use]
    pub fn services(&self) -> &PersistentMap<ServiceName, Arc<ServiceContents>> {
        &self.services
    }

    /// Returns what is neither an export nor a summary. There is little of it in any cluster.
    pub fn others(&self) -> impl Iterator<Item = &Arc<Content>> {
        self.others.values()
    }
}

/// Returns the service in the key of an export or a summary.
#[must_use]
pub fn service_of_key(key: &str) -> Option<ServiceName> {
    let rest = key.strip_prefix("export/").or_else(|| key.strip_prefix("summary/"))?;
    let mut parts = rest.splitn(3, '/');
    ServiceName::new(parts.next()?, parts.next()?).ok()
}

impl PartialEq for ContentIndex {
    fn eq(&self, other: &Self) -> bool {
        let Self { services, others, annex } = self;
        services.changes_since(&other.services, is_same).next().is_none()
            && *others == other.others
            && *annex == other.annex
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
        let of_services = index.services.values().cloned().flat_map(Arc::unwrap_or_clone);
        of_services.chain(index.others).collect()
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
}

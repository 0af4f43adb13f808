//! The JSON in which one replica hands [`RemoteClusters`] to another. During an upgrade, either may be of an earlier
//! release. Those releases refuse a content with a new field, but skip a new field beside the contents. So the extensions
//! travel there.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_mesh::{
    name::ClusterName,
    statement::{Content, SUMMARY_PREFIX, annex::Annex, content_index::ContentIndex, extension::Encoded},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::{Membership, RemoteClusters};

/// The most bytes of extensions that are handed over: a quarter of the message that a replica accepts. With a larger
/// message it could not follow this replica at all, whereas its federation member brings it the rest of the extensions.
const MAX_EXTENSION_BYTES: usize = 8 << 20;

/// Values by cluster and by the key of their statement.
type ByStatement<T> = BTreeMap<ClusterName, BTreeMap<String, T>>;

#[derive(Serialize, Deserialize)]
struct Transfer {
    members: BTreeMap<ClusterName, Membership>,
    operators: Vec<ClusterName>,
    /// The contents without their extensions.
    contents: ByStatement<Arc<Content>>,
    /// The JSON of each extension.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    extensions: ByStatement<String>,
}

impl Transfer {
    fn new(clusters: &RemoteClusters, max_extension_bytes: usize) -> serde_json::Result<Self> {
        let mut contents = ByStatement::new();
        let mut all_extensions = vec![];
        for (cluster, index) in &clusters.contents {
            let mut by_key: BTreeMap<String, Arc<Content>> = index.as_ref().clone().into();
            for (key, content) in &mut by_key {
                let mut encoded = content.encode()?;
                if let Some(annex) = index.annex().filter(|_| key == "card") {
                    annex.add_to(&mut encoded)?;
                }
                let Encoded { content: base, extension } = encoded;
                if !extension.is_empty() {
                    *content = Arc::new(Content::decode(&base)?);
                    all_extensions.push((cluster, key.clone(), String::from_utf8_lossy(&extension).into_owned()));
                }
            }
            contents.insert(cluster.clone(), by_key);
        }
        // The pods in summaries come last, because all else decides where requests may go. Then the smallest come first.
        all_extensions.sort_by_key(|(_, key, extension)| (key.starts_with(SUMMARY_PREFIX), extension.len()));
        let mut extensions = ByStatement::new();
        let mut size = 0;
        for (cluster, key, extension) in all_extensions {
            size += key.len() + extension.len();
            if size > max_extension_bytes {
                tracing::info!("the pods of other clusters are too many to hand them all to another replica");
                break;
            }
            extensions.entry(cluster.clone()).or_default().insert(key, extension);
        }
        Ok(Self { members: clusters.memberships.clone(), operators: clusters.operators.clone(), contents, extensions })
    }

    fn into_remote_clusters(mut self) -> serde_json::Result<RemoteClusters> {
        for (cluster, extensions) in &self.extensions {
            for (key, extension) in extensions {
                if let Some(content) = self.contents.get_mut(cluster).and_then(|by_key| by_key.get_mut(key)) {
                    Arc::make_mut(content).extend(extension.as_bytes())?;
                }
            }
        }
        let contents = self.contents.into_iter().map(|(cluster, by_key)| {
            let card = self.extensions.get(&cluster).and_then(|extensions| extensions.get("card"));
            let mut index = ContentIndex::from(by_key);
            index.set_annex(card.and_then(|card| Annex::from_extension(card.as_bytes())));
            (cluster, Arc::new(index))
        });
        Ok(RemoteClusters {
            heir_of: vec![],
            ejected_keys: vec![],
            memberships: self.members,
            operators: self.operators,
            contents: contents.collect(),
        })
    }
}

impl Serialize for RemoteClusters {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Transfer::new(self, MAX_EXTENSION_BYTES).map_err(ser::Error::custom)?.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for RemoteClusters {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Transfer::deserialize(deserializer)?.into_remote_clusters().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns what a replica of release 0.2.0 sends.
    fn of_earlier_release() -> Value {
        let export = json!({"kind": "export", "service": "shop/db", "ports": [], "consumers": "all"});
        let summary = json!({
            "kind": "summary", "service": "shop/db", "zone": "a", "group": "g", "labels": {}, "identities": [],
            "count": {"ready": 1, "draining": 0, "unready": 0, "unknown": 0}, "weight": 1,
        });
        let contents = json!({"export/shop/db": export, "summary/shop/db/a/g": summary});
        json!({"members": {}, "operators": ["west"], "contents": {"west": contents}})
    }

    fn extended() -> RemoteClusters {
        let mut json = of_earlier_release();
        json["extensions"] = json!({"west": {
            "export/shop/db": r#"{"version":1,"export":{"createdMs":7,"properties":{"headless":true}}}"#,
            "summary/shop/db/a/g": r#"{"version":1,"pods":[{"id":"db-0.shop","addresses":["10.0.0.1"]}]}"#,
        }});
        serde_json::from_value(json).unwrap()
    }

    /// Returns the keys of the contents that have an extension.
    fn extended_keys(clusters: &RemoteClusters) -> Vec<String> {
        let by_key: BTreeMap<String, Arc<Content>> = clusters.contents.values().next().unwrap().as_ref().clone().into();
        let extended = by_key.into_iter().filter(|(_, content)| !content.encode().unwrap().extension.is_empty());
        extended.map(|(key, _)| key).collect()
    }

    #[test]
    fn a_replica_of_this_release_gets_the_extensions_and_an_earlier_one_what_it_can_read() {
        let clusters = extended();
        assert_eq!(extended_keys(&clusters), ["export/shop/db", "summary/shop/db/a/g"]);
        let mut json = serde_json::to_value(&clusters).unwrap();
        assert_eq!(serde_json::from_value::<RemoteClusters>(json.clone()).unwrap(), clusters);
        json.as_object_mut().unwrap().remove("extensions");
        assert_eq!(json, of_earlier_release());
        assert!(extended_keys(&serde_json::from_value(json).unwrap()).is_empty());
    }

    #[test]
    fn pods_are_left_out_first_if_the_extensions_are_too_large() {
        let received = Transfer::new(&extended(), 150).unwrap().into_remote_clusters().unwrap();
        assert_eq!(extended_keys(&received), ["export/shop/db"]);
    }
}

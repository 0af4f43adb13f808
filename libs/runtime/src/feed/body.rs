//! A resource as clients keep it. A sidecar has the resources of all services and reads few of them, so each is one small
//! allocation: its key, and its JSON compressed.

use std::{cmp::Ordering, fmt, sync::Arc};

use isthmus_mesh::{internal::lz77, model::Resource};

/// Ends the key. UTF-8 has no such byte.
const END_OF_KEY: u8 = 0xff;

/// The key and the JSON of a resource. Clones share them.
#[derive(Clone, PartialEq, Eq)]
pub struct Body(Arc<[u8]>);

impl Body {
    /// Keeps a resource as control encoded it.
    #[must_use]
    pub fn new(key: &str, json: &[u8]) -> Self {
        Self([key.as_bytes(), &[END_OF_KEY], &lz77::compress(key.as_bytes(), json)].concat().into())
    }

    /// Encodes a resource; `None` if it has no JSON.
    #[must_use]
    pub fn encode(resource: &Resource) -> Option<Self> {
        Some(Self::new(&resource.key(), &serde_json::to_vec(resource).ok()?))
    }

    /// Returns the key.
    #[must_use]
    pub fn key(&self) -> &str {
        str::from_utf8(self.parts().0).unwrap_or_default()
    }

    /// Compares the key with another one, without a search for its end.
    pub(in crate::feed) fn cmp_key(&self, key: &str) -> Ordering {
        self.0.iter().take_while(|byte| **byte != END_OF_KEY).cmp(key.as_bytes())
    }

    /// Returns the JSON.
    #[must_use]
    pub fn json(&self) -> Vec<u8> {
        let (key, compressed) = self.parts();
        lz77::decompress(key, compressed).unwrap_or_default()
    }

    /// Returns the resource. The feed has read it before it delivered it, so `None` is expected only for a
    /// kind that [`Resource`] lacks.
    #[must_use]
    pub fn resource(&self) -> Option<Resource> {
        Resource::from_json(&self.json()).ok()
    }

    fn parts(&self) -> (&[u8], &[u8]) {
        let mut parts = self.0.splitn(2, |byte| *byte == END_OF_KEY);
        (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
    }
}

/// Shows the key alone, because a resource may have secrets.
impl fmt::Debug for Body {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Body").field(&self.key()).finish()
    }
}

#[cfg(test)]
mod tests {
    use isthmus_mesh::model::TrafficPolicy;

    use super::*;

    #[test]
    fn any_bytes_come_back_as_they_were() {
        let mut random = fastrand::Rng::with_seed(1);
        for length in (0..300).chain([70_000, 70_001]) {
            let lowest = [0, 254, 255, 248][length % 4];
            let bytes: Vec<_> = (0..length).map(|_| random.u8(lowest..)).collect();
            let body = Body::new("node/ÿ", &bytes);
            assert_eq!((body.key(), body.json()), ("node/ÿ", bytes));
        }
    }

    #[test]
    fn a_plain_service_shrinks_to_a_third() {
        let json = serde_json::json!({
            "kind": "service", "name": "shop/cart", "global": false, "clusterset": false, "routes": [], "subsets": {},
            "ports": [{"name": "http", "port": 8080, "protocol": "http"}], "policy": TrafficPolicy::default(),
        });
        let body = Body::encode(&serde_json::from_value(json).unwrap()).unwrap();
        assert!(
            3 * body.0.len() < body.json().len(),
            "{} bytes; the dictionary needs the model's fields",
            body.0.len()
        );
    }
}

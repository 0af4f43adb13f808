//! Follows the objects whose age decides a conflict. An object from a file has no `creationTimestamp`, so the time at which
//! control first read it stands in. Only the files that changed are looked at.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_config::{
    compile::Files,
    resource::{Body, Object},
};
use isthmus_mesh::{changed_keys::changed_positions, name::ServiceName};

/// The ServiceExports and FailoverPolicies among the objects.
#[derive(Debug, Default)]
pub(super) struct FirstSeen {
    /// The objects of the last update. `None` before the first.
    files: Option<Arc<Files>>,
    /// How many objects have each name. An object that moves to another file may be in both for a moment.
    policy_counts: BTreeMap<String, usize>,
    export_counts: BTreeMap<ServiceName, usize>,
    exports_ms: BTreeMap<ServiceName, u64>,
}

impl FirstSeen {
    /// Starts with the times of the exports in the previous run.
    pub(super) fn from_saved(exports_ms: BTreeMap<ServiceName, u64>) -> Self {
        Self { exports_ms, ..Self::default() }
    }

    /// Takes over a new version of all objects. Returns true if the times of the exports have changed.
    pub(super) fn update(&mut self, files: &Arc<Files>, unix_ms: u64) -> bool {
        let previous = self.files.replace(Arc::clone(files));
        // Exports may have been removed while control was not running.
        let mut touched: Vec<_> = if previous.is_none() { self.exports_ms.keys().cloned().collect() } else { vec![] };
        let previous = previous.unwrap_or_default();
        for (file, _) in files.changes_since(&previous, Arc::ptr_eq) {
            let [old, new] = [&previous, files].map(|files| files.get(file).cloned().unwrap_or_default());
            for (_, old, new) in changed_positions(&old, &new) {
                touched.extend(old.and_then(|object| self.count(object, -1)));
                touched.extend(new.and_then(|object| self.count(object, 1)));
            }
        }
        // The times follow only now, so that an export that was edited or moved keeps its time.
        let mut has_changed = false;
        for name in touched {
            if !self.export_counts.contains_key(&name) {
                has_changed |= self.exports_ms.remove(&name).is_some();
            } else {
                has_changed |= !self.exports_ms.contains_key(&name);
                self.exports_ms.entry(name).or_insert(unix_ms);
            }
        }
        has_changed
    }

    /// Counts an object that comes or goes. Returns its name if it is an export that needs a time.
    fn count(&mut self, object: &Object, step: isize) -> Option<ServiceName> {
        let metadata = &object.metadata;
        match object.body {
            Body::FailoverPolicy(_) => {
                add(&mut self.policy_counts, format!("{}/{}", metadata.namespace, metadata.name), step);
                None
            }
            Body::ServiceExport(_) if metadata.created_ms.is_none() => {
                // The compiler reports an export whose name is not that of a service.
                let name = ServiceName::new(&metadata.namespace, &metadata.name).ok()?;
                add(&mut self.export_counts, name.clone(), step);
                Some(name)
            }
            _ => None,
        }
    }

    /// Returns when each export without a `creationTimestamp` was first read, in Unix milliseconds.
    pub(super) fn exports_ms(&self) -> &BTreeMap<ServiceName, u64> {
        &self.exports_ms
    }

    /// Returns `namespace/name` of each FailoverPolicy. Their times are part of the state of failover.
    pub(super) fn policy_names(&self) -> impl Iterator<Item = String> {
        self.policy_counts.keys().cloned()
    }
}

fn add<K: Ord>(counts: &mut BTreeMap<K, usize>, name: K, step: isize) {
    let count = counts.remove(&name).unwrap_or_default().saturating_add_signed(step);
    counts.extend((count > 0).then_some((name, count)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects;

    fn export(name: &str, metadata: &str) -> String {
        let metadata = format!("metadata: {{name: {name}, namespace: shop, {metadata}}}");
        format!("---\n{{apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, {metadata}}}\n")
    }

    fn files(texts: &[(&str, &str)]) -> Arc<Files> {
        let parse = |(file, text): &(&str, &str)| ((*file).to_owned(), Arc::new(objects::parse(file, text).unwrap()));
        Arc::new(texts.iter().map(parse).collect())
    }

    fn times(seen: &FirstSeen) -> Vec<(&str, u64)> {
        seen.exports_ms().iter().map(|(name, time)| (name.name(), *time)).collect()
    }

    #[test]
    fn an_export_keeps_its_time_through_edits_and_moves_until_it_is_removed() {
        let [cart, tax] = ["cart", "tax"].map(|name| export(name, ""));
        let mut seen = FirstSeen::default();
        assert!(seen.update(&files(&[("b", &cart)]), 1));
        assert!(seen.update(&files(&[("b", &(tax.clone() + &export("cart", "labels: {a: b}")))]), 2));
        assert!(!seen.update(&files(&[("a", &cart), ("c", &tax)]), 3));
        assert_eq!(times(&seen), [("cart", 1), ("tax", 2)]);
        assert!(seen.update(&files(&[("c", &tax)]), 4));
        assert!(seen.update(&files(&[("a", &cart), ("c", &tax)]), 5));
        assert_eq!(times(&seen), [("cart", 5), ("tax", 2)]);
    }

    #[test]
    fn a_restart_keeps_the_times_of_the_exports_that_still_exist() {
        let [cart, tax] = ["cart", "tax"].map(|name| export(name, ""));
        let mut seen = FirstSeen::default();
        seen.update(&files(&[("a", &cart), ("b", &tax)]), 1);
        let saved = serde_json::to_string(seen.exports_ms()).unwrap();
        let mut restarted = FirstSeen::from_saved(serde_json::from_str(&saved).unwrap());
        assert!(restarted.update(&files(&[("a", &cart)]), 2));
        assert_eq!(times(&restarted), [("cart", 1)]);
    }

    #[test]
    fn policies_are_listed_and_an_export_with_a_creation_time_is_not() {
        let policy = "{apiVersion: isthmus.dev/v1alpha1, kind: FailoverPolicy, metadata: {name: p, namespace: shop}, \
                      spec: {services: {names: [cart]}}}";
        let dated = export("cart", "creationTimestamp: '2026-01-02T03:04:05Z'");
        let mut seen = FirstSeen::default();
        assert!(!seen.update(&files(&[("a", policy), ("b", &dated)]), 1));
        assert_eq!(Vec::from_iter(seen.policy_names()), ["shop/p"]);
        seen.update(&files(&[]), 2);
        assert_eq!(seen.policy_names().count(), 0);
    }
}

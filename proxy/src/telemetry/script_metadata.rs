//! The dynamic metadata that the scripts of a request set for each other, and for logs, spans and metrics.

use std::cell::{Cell, RefCell};

use isthmus_lua::limits::MAX_METADATA;
use isthmus_mesh::json_size::json_size;
use serde_json::{Map, Value};

/// Bytes of all values of a request, which may be the bodies of both messages.
const MAX_BYTES: usize = 2 * MAX_METADATA;
/// Bytes that each entry counts as, apart from its text.
const ENTRY_OVERHEAD: usize = 256;

#[derive(Default)]
pub(crate) struct ScriptMetadata {
    /// A map of values for the name of each filter.
    filters: RefCell<Map<String, Value>>,
    bytes: Cell<usize>,
}

impl ScriptMetadata {
    pub(crate) fn set(&self, filter: &str, key: &str, value: Value) -> Result<(), String> {
        let size = |value: &Value| ENTRY_OVERHEAD + filter.len() + key.len() + json_size(value);
        let mut filters = self.filters.borrow_mut();
        let replaced = filters.get(filter).and_then(|entries| entries.get(key)).map_or(0, size);
        let bytes = self.bytes.get() - replaced + size(&value);
        if bytes > MAX_BYTES {
            return Err(format!("the dynamic metadata of a request may have {} MiB", MAX_BYTES >> 20));
        }
        self.bytes.set(bytes);
        if let Value::Object(entries) = filters.entry(filter).or_insert_with(|| Map::new().into()) {
            entries.insert(key.to_owned(), value);
        }
        Ok(())
    }

    /// Returns the values of one filter, or else those of all filters by their names.
    pub(crate) fn entries(&self, filter: Option<&str>) -> Option<Map<String, Value>> {
        let filters = self.filters.borrow();
        filter.map_or(Some(&*filters), |filter| filters.get(filter)?.as_object()).cloned()
    }

    /// Returns a string as it is, and any other value as JSON.
    pub(super) fn text(&self, path: &[String]) -> Option<String> {
        let filters = self.filters.borrow();
        let (filter, keys) = path.split_first()?;
        let value = keys.iter().try_fold(filters.get(filter)?, |outer, key| outer.get(key))?;
        Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }
}

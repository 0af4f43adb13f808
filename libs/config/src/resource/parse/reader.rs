//! Reads the parts of one object, and collects all their faults.
//!
//! Serde stops at the first fault. So the value that has it is marked as rejected, and the part is read again without
//! it, until that succeeds. A valid object is read once.

use serde::de::{DeserializeOwned, Error};

use super::{MAX_FAULTS, fault::Fault, node::Node};

/// Reads the parts of one object.
pub(super) struct Reader<'a> {
    pub(super) root: &'a Node<'a>,
    pub(super) faults: Vec<Fault>,
}

impl Reader<'_> {
    /// Reads the `spec` of a kind that needs one.
    pub(super) fn spec<T: DeserializeOwned>(&mut self) -> Option<T> {
        self.check_top_level();
        self.field("spec")
    }

    /// Reads the `spec` of a kind that needs none.
    pub(super) fn optional_spec<T: DeserializeOwned + Default>(&mut self) -> Option<T> {
        self.check_top_level();
        if self.root.get("spec").is_some() { self.field("spec") } else { Some(T::default()) }
    }

    /// Reads an object that has its fields at the top level.
    pub(super) fn whole<T: DeserializeOwned>(&mut self) -> Option<T> {
        self.read(self.root, Fault::at)
    }

    /// Reads a required field of the top level.
    pub(super) fn field<T: DeserializeOwned>(&mut self, name: &'static str) -> Option<T> {
        let Some(node) = self.root.get(name) else {
            self.faults.push(Fault::missing_field(name).at(self.root));
            return None;
        };
        self.read(node, Fault::in_field)
    }

    /// Reports a fault of a field of the top level.
    pub(super) fn refuse(&mut self, field: &Node<'_>, reason: &str) {
        self.faults.push(Fault::custom(reason).in_field(field));
    }

    fn check_top_level(&mut self) {
        const FIELDS: &[&str] = &["apiVersion", "kind", "metadata", "spec", "status"];
        let unknown = self.root.children().iter().filter(|field| !FIELDS.contains(&&*field.key));
        self.faults
            .extend(unknown.take(MAX_FAULTS).map(|field| Fault::unknown_field(&field.key, FIELDS).in_field(field)));
    }

    fn read<T: DeserializeOwned>(&mut self, node: &Node<'_>, locate: fn(Fault, &Node<'_>) -> Fault) -> Option<T> {
        while !node.is_rejected.get() && self.faults.iter().filter(|fault| !fault.is_consequence).count() < MAX_FAULTS {
            match T::deserialize(node) {
                Ok(value) => return Some(value),
                Err(fault) => self.faults.push(locate(fault, node)),
            }
        }
        None
    }
}

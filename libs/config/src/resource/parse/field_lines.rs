//! The line of each field of an object, so that a finding points at the field. It takes 8 bytes a field.

use super::node::{Node, Value};

/// The hash of each field's path, and the number of lines from the object's first to the field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FieldLines(Box<[(PathHash, u32)]>);

impl FieldLines {
    pub(super) fn new(root: &Node<'_>, first_line: u64) -> Self {
        let mut lines = Vec::with_capacity(32);
        collect(root, PathHash::ROOT, first_line, &mut lines);
        lines.sort_unstable();
        Self(lines.into())
    }

    /// Returns the offset of a field such as `spec.http[0].timeout`, if it was written.
    pub(super) fn exact(&self, field: &str) -> Option<u32> {
        let hash = PathHash::ROOT.child(field);
        let index = self.0.binary_search_by_key(&hash, |(hash, _)| *hash).ok()?;
        self.0.get(index).map(|(_, offset)| *offset)
    }

    /// Returns the offset of a field, or of the innermost one around it that was written.
    pub(super) fn nearest(&self, field: &str) -> u32 {
        let parents = field.rmatch_indices(['.', '[']).filter_map(|(end, _)| field.get(..end));
        std::iter::once(field).chain(parents).find_map(|path| self.exact(path)).unwrap_or(0)
    }
}

fn collect(node: &Node<'_>, path: PathHash, first_line: u64, lines: &mut Vec<(PathHash, u32)>) {
    for (index, child) in node.children().iter().enumerate() {
        let path = match node.value {
            Value::List(_) => path.child(itoa::Buffer::new().format(index)),
            _ => path.child(&child.key),
        };
        lines.push((path, child.line.saturating_sub(first_line).try_into().unwrap_or(0)));
        collect(child, path, first_line, lines);
    }
}

/// The 32-bit FNV-1a of a path. It is the same for `a[b]` and `a.b`, and for `a_b` and `aB`. A collision costs no more
/// than a wrong line in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PathHash(u32);

impl PathHash {
    const ROOT: Self = Self(0x811c_9dc5);

    fn child(self, name: &str) -> Self {
        name.bytes().fold(self.add(b'.'), |hash, byte| match byte {
            b']' | b'"' | b'_' => hash,
            b'[' => hash.add(b'.'),
            _ => hash.add(byte.to_ascii_lowercase()),
        })
    }

    fn add(self, byte: u8) -> Self {
        Self((self.0 ^ u32::from(byte)).wrapping_mul(0x0100_0193))
    }
}

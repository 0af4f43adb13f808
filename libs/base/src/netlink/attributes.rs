//! Writes and reads the attributes of netlink messages. Each has a length, a kind, and a value that is padded to four bytes.

const NLA_F_NESTED: u16 = 0x8000;
const NFTA_LIST_ELEM: u16 = 1;
const NFTA_DATA_VALUE: u16 = 1;
/// The length of an `nlattr`, and the multiple to which a value is padded.
const WORD_BYTES: usize = 4;

/// A series of attributes. An attribute holds less than 64 KiB, so callers divide long lists. A message with a longer
/// attribute cannot be sent.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Attributes {
    bytes: Vec<u8>,
    is_too_long: bool,
}

impl Attributes {
    /// Returns an empty series.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a value as it is.
    pub fn bytes(mut self, kind: u16, value: &[u8]) -> Self {
        let Ok(length) = u16::try_from(WORD_BYTES + value.len()) else { return Self { is_too_long: true, ..self } };
        self.bytes.extend(length.to_ne_bytes());
        self.bytes.extend(kind.to_ne_bytes());
        self.bytes.extend(value);
        self.bytes.resize(self.bytes.len().next_multiple_of(WORD_BYTES), 0);
        self
    }

    /// Adds a number in network byte order, as netfilter expects it. rtnetlink expects the order of the machine.
    pub fn number(self, kind: u16, value: u32) -> Self {
        self.bytes(kind, &value.to_be_bytes())
    }

    /// Adds a text that ends with a zero.
    pub fn text(self, kind: u16, value: &str) -> Self {
        self.bytes(kind, format!("{value}\0").as_bytes())
    }

    /// Adds an attribute that holds other attributes.
    pub fn nested(mut self, kind: u16, inner: &Self) -> Self {
        self.is_too_long |= inner.is_too_long;
        self.bytes(kind | NLA_F_NESTED, &inner.bytes)
    }

    /// Adds the content of a register of nftables, in the byte order that it has there.
    pub fn data(self, kind: u16, value: &[u8]) -> Self {
        self.nested(kind, &Self::new().bytes(NFTA_DATA_VALUE, value))
    }

    /// Adds a list of nftables.
    pub fn list(self, kind: u16, items: impl IntoIterator<Item = Self>) -> Self {
        self.nested(kind, &items.into_iter().fold(Self::new(), |list, item| list.nested(NFTA_LIST_ELEM, &item)))
    }

    /// Returns `None` if an attribute is too long.
    pub(super) fn encoded(&self) -> Option<&[u8]> {
        (!self.is_too_long).then_some(&self.bytes)
    }
}

/// Returns the value of the first attribute of a kind.
pub(super) fn find(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let header = attributes.first_chunk::<WORD_BYTES>()?;
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let value = attributes.get(WORD_BYTES..length)?;
        if u16::from_ne_bytes([header[2], header[3]]) == kind {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(WORD_BYTES)..)?;
    }
}

//! Encodes the attributes of nf_tables' netlink messages. All numbers are from `linux/netfilter/nf_tables.h`.

const NLA_F_NESTED: u16 = 0x8000;
const NFTA_LIST_ELEM: u16 = 1;
const NFTA_DATA_VALUE: u16 = 1;

/// A series of attributes.
#[derive(Clone, Debug, Default)]
pub(super) struct Attributes(Vec<u8>);

impl Attributes {
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// An attribute holds less than 64 KiB, so callers divide long lists.
    fn bytes(mut self, kind: u16, value: &[u8]) -> Self {
        self.0.extend(u16::try_from(value.len() + 4).unwrap_or(u16::MAX).to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    pub(super) fn number(self, kind: u16, value: u32) -> Self {
        self.bytes(kind, &value.to_be_bytes())
    }

    pub(super) fn text(self, kind: u16, value: &str) -> Self {
        self.bytes(kind, format!("{value}\0").as_bytes())
    }

    pub(super) fn nested(self, kind: u16, inner: &Self) -> Self {
        self.bytes(kind | NLA_F_NESTED, &inner.0)
    }

    /// Adds the content of a register, in the byte order that it has there.
    pub(super) fn data(self, kind: u16, value: &[u8]) -> Self {
        self.nested(kind, &Self::new().bytes(NFTA_DATA_VALUE, value))
    }

    pub(super) fn list(self, kind: u16, items: impl IntoIterator<Item = Self>) -> Self {
        self.nested(kind, &items.into_iter().fold(Self::new(), |list, item| list.nested(NFTA_LIST_ELEM, &item)))
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

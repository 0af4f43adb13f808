//! The limits of a message's head, by default the same for requests and responses of every version.

/// Size limit of a head in bytes: first line and fields. Servers allow 8 KiB to 1 MiB; cookies, tokens and gRPC error
/// details of tens of kilobytes are common.
pub const MAX_HEAD_BYTES: usize = 96 * 1024;
/// Limit of the fields of a head, and of the trailers.
pub const MAX_FIELDS: usize = 400;
/// What HTTP/2 counts for each field besides its name and its value (RFC 9113, 6.5.2).
pub(crate) const FIELD_OVERHEAD: u32 = 32;

/// The largest head that is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadLimits {
    /// Bytes of the first line and the fields.
    pub bytes: u32,
    /// The number of fields.
    pub fields: u32,
}

impl HeadLimits {
    /// [`MAX_HEAD_BYTES`] and [`MAX_FIELDS`].
    pub const DEFAULT: Self = Self { bytes: MAX_HEAD_BYTES as u32, fields: MAX_FIELDS as u32 };

    /// Returns the limit as HTTP/2 counts it.
    pub(crate) const fn header_list_size(self) -> u32 {
        self.bytes.saturating_add(self.fields.saturating_mul(FIELD_OVERHEAD))
    }

    /// Says what is allowed, for the error of a message that exceeds it.
    #[must_use]
    pub fn describe(self) -> String {
        format!("the limit is {} KiB in {} lines", self.bytes / 1024, self.fields)
    }
}

impl Default for HeadLimits {
    fn default() -> Self {
        Self::DEFAULT
    }
}

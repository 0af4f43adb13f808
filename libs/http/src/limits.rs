//! The limits of a message's head, the same for requests and responses of every version.

/// Size limit of a head in bytes: first line and fields. Servers allow 8 KiB to 1 MiB; cookies, tokens and gRPC error
/// details of tens of kilobytes are common.
pub const MAX_HEAD_BYTES: usize = 96 * 1024;
/// Limit of the fields of a head, and of the trailers.
pub const MAX_FIELDS: usize = 400;
/// The limit as HTTP/2 counts it, with 32 bytes for each field (RFC 9113, 6.5.2).
pub(crate) const MAX_HEADER_LIST: u32 = (MAX_HEAD_BYTES + 32 * MAX_FIELDS) as u32;

/// Says what is allowed, for the error of a message that exceeds it.
pub(crate) fn describe() -> String {
    format!("the limit is {} KiB in {MAX_FIELDS} lines", MAX_HEAD_BYTES / 1024)
}

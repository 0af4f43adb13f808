//! The limit of the fields in a head or in the trailers of an HTTP/2 message.
//!
//! `h2` refuses a head beyond its limit, but it cuts trailers without a word: it drops the field that crosses the limit, and all
//! later ones. So `h2` gets a much higher limit, and ours is applied to what it has decoded. Trailers that `h2` has cut then
//! either exceed our limit still, or have lost one field so large that it cannot fit into [`FieldLimit::encoded_bytes`].

use http::HeaderMap;

use crate::limits::{FIELD_OVERHEAD, HeadLimits};

#[derive(Clone, Copy)]
pub(super) struct FieldLimit(pub(super) HeadLimits);

impl FieldLimit {
    /// Returns the limit that `h2` gets.
    pub(super) fn of_library(self) -> u32 {
        self.at_least_default().saturating_mul(8)
    }

    /// Returns the most bytes of one header block on the wire. The connection ends at a larger one.
    ///
    /// Huffman codes have 5 to 30 bits, and `h2` uses them even where they lengthen a field. So what one proxy has accepted
    /// takes at most 30/8 of our limit on the way to the next, and cannot end a connection that other clients share. A field
    /// that takes trailers from below our limit to that of `h2` has seven times our limit, and at least 35/8 of it on the wire.
    pub(super) fn encoded_bytes(self) -> u32 {
        self.at_least_default().saturating_mul(4)
    }

    /// Checks the fields of a head or the trailers. `target_bytes` is the length of a request's target.
    ///
    /// # Errors
    /// The size and the limit, in words.
    pub(super) fn check(self, fields: &HeaderMap, target_bytes: usize) -> Result<(), String> {
        let of_fields: usize = fields.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let bytes = target_bytes + of_fields;
        let lines = fields.len();
        if bytes + lines * FIELD_OVERHEAD as usize > self.0.header_list_size() as usize {
            return Err(format!("{bytes} bytes in {lines} lines; {}", self.0.describe()));
        }
        Ok(())
    }

    /// A low limit must not end the connection for a head that is only a little too large.
    fn at_least_default(self) -> u32 {
        self.0.header_list_size().max(HeadLimits::DEFAULT.header_list_size())
    }
}

//! What only the other crates of the workspace use. Any release may change it.

pub mod call_limit;
pub mod close_reason;
pub mod fair_share;

pub use isthmus_types::internal::{certificate_fault, lz77};

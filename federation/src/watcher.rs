//! The watchers of a member, such as control, which get each of its events once and in order.

#[doc(hidden)]
pub mod internal;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::store::stream_events;

//! What the feed carries beside the [`model`](crate::model). None of it is offered to other programs.

#[doc(hidden)]
#[doc(hidden)]
pub mod internal;

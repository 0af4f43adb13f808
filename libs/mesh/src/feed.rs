//! What the feed carries beside the [`model`](crate::model). None of it is offered to other programs.

pub mod internal;

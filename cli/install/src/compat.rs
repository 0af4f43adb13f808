//! Forms that earlier releases offered and that Isthmus itself no longer uses. They convert, and decide nothing.

#![cfg_attr(clippy, deprecated = "this is a released form; use the current one")]
#![allow(deprecated)]
#![allow(clippy::needless_update, reason = "a new option gets its default without an edit here")]

pub(crate) mod authorizers;
pub(crate) mod upgrade;

//! What only the other commands use. It may change in any release.

pub use crate::waiting_sidecars::{WaitingSidecar, find as find_waiting_sidecars};

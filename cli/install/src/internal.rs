//! What the commands of Isthmus need beyond the released interface. Other programs must not use it.

pub use crate::upgrade::{UpgradeArgs, run as upgrade};

//! The commands that show what the dashboard knows.
//!
//! | module | content |
//! | --- | --- |
//! | [`open`] | `isthmus dashboard` |
//! | [`relay`], [`upstream`] | serves the page on this machine, and adds the user's login to its requests |
//! | [`headline`] | the first sentence of `isthmus status` |
//! | [`traffic`], [`tables`] | `isthmus top` and `edges` |

pub mod headline;
pub mod open;
mod relay;
mod tables;
pub mod traffic;
mod upstream;

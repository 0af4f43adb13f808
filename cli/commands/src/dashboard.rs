//! The commands that show what the dashboard knows.
//!
//! | module | content |
//! | --- | --- |
//! | [`open`] | `isthmus dashboard` |
//! | [`relay`], [`upstream`] | serves the page on this machine, and adds the user's login to its requests |
//! | [`headline`], [`links`] | the first lines of `isthmus status` |
//! | [`traffic`], [`tables`] | `isthmus top` and `edges` |

pub mod headline;
pub mod links;
pub mod open;
mod owner;
mod relay;
mod tables;
pub mod traffic;
mod upstream;

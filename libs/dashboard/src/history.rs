//! The past of the mesh, which control keeps on its disk.
//!
//! | module | content |
//! | --- | --- |
//! | [`series`] | the requests, errors and latencies of a week |
//! | `events` | what counts as an event |
//! | `journal` | the events of a week |

pub(crate) mod events;
pub(crate) mod journal;
pub mod series;

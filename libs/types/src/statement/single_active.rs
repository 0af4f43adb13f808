//! What the clusters of a single-active service tell each other. `isthmus_mesh::single_active` has the rules.

mod decision;
mod record;
mod report;

pub use self::{
    decision::{Decision, Fork},
    record::{Phase, Record, Term, View},
    report::{Report, Request},
};

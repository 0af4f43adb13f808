//! What control planes exchange for the dashboard. Nothing of it is written to the Raft log or to the disk, and members
//! of earlier releases are sent none of it.

pub mod calls;
pub mod summaries;

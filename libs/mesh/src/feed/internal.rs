//! What only the crates of Isthmus share. Any release may change it.

pub mod further;

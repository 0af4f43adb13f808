//! Decides who is a member of the mesh.

mod ahead;

pub use self::ahead::Ahead;

//! What the other crates of Isthmus need for their files. It is no interface for other programs.

#[cfg(unix)]
pub use super::space::{FullDisk, lack_of_space};
pub use super::{
    replace::{Options, Staged, replace},
    reserve::Reserve,
    space::is_out_of_space,
    transaction::Transaction,
};

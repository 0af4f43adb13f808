//! What the program `isthmus` needs. Other programs must not use it.

pub use crate::args::RunArgs;
#[cfg(target_os = "linux")]
pub use crate::launch::exec;

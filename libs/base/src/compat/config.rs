//! The names under which release 0.5.0 offered the reader of files with extra keys.

pub use crate::config::internal::{ExtraKeys as LaterKeys, WithExtraKeys as WithLaterKeys};

//! What the dashboard shows. The crate is pure: no I/O and no clock.

pub mod api;

#[cfg(test)]
mod tests;

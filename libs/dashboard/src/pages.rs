//! Builds what each page shows, in the types of [`crate::api`]. The commands print the same answers, and the code in `ui`
//! draws them in the browser.

pub(crate) mod activities;
pub(crate) mod attention;
pub(crate) mod clusters;
pub(crate) mod costs;
pub(crate) mod graph;
pub(crate) mod policies;
pub(crate) mod programs;
pub(crate) mod public_dns;
pub(crate) mod readiness;
pub(crate) mod services;
pub(crate) mod simulation;
pub(crate) mod situation;
pub(crate) mod trust;

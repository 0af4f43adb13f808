//! The pure steps of an issuer, for the simulation of a federation. They may change.

pub use super::{
    check::{Claim, check_claim},
    issuer::response_once_redeemed,
};

//! Public names that lead visitors to a cluster that can serve them.
//!
//! The user delegates one zone to the ingresses of a few clusters. Each ingress is a name server of that zone, and names its
//! own cluster while it can serve. A dead cluster thereby stops being named, without anybody detecting its failure.
//!
//! ```text
//!                          ┌── Steering ──►┐
//! values ─► Settings ─► control          ingress ─► answers
//!                        ▲ └◄── Health ────┘
//!                        ▼
//!                      Report, in the summary of each cluster
//! ```

mod domain_name;
mod report;
mod settings;
mod steering;
mod target;

pub use self::{
    domain_name::DomainName,
    report::{Health, NameHealth, Report},
    settings::Settings,
    steering::{Alternatives, Answer, FULL_SHARE, Steering},
    target::Target,
};
#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::steering_member::SteeringMember;

/// What the other crates of Isthmus need to show where a setting is wrong.
#[doc(hidden)]
pub mod internal {
    pub use crate::public_dns::settings::{Field, Invalid, checked_settings};
}

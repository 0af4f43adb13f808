//! The forms that federation members exchange with the commands of operators.

mod blob;
mod cluster_names;
mod refusal;
mod token;

pub use self::{
    blob::Blob,
    cluster_names::{ClusterNames, MAX_CLUSTERS},
    refusal::Refusal,
    token::Token,
};

//! The forms that federation members exchange with the commands of operators.

mod blob;
mod refusal;
mod token;

pub use self::{blob::Blob, refusal::Refusal, token::Token};

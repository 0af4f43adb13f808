//! What a link does under stalled readers, outages, blocked transports and without a direct way.

mod isolation;
pub mod link;
mod outages;
mod transit;
mod transports;

//! What a link does under stalled readers, outages, blocked transports and without a direct way.

mod isolation;
mod link;
mod outages;
mod transit;
mod transports;

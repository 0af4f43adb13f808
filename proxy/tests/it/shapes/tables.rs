//! The rows.

mod connections;
mod headers;
mod http2;
mod requests;
mod responses;
mod targets;
mod upgrades;

use super::shape::Shape;

pub use http2::rows as http2;

pub fn http1() -> Vec<Shape> {
    let tables =
        [requests::rows(), responses::rows(), headers::rows(), targets::rows(), connections::rows(), upgrades::rows()];
    tables.concat()
}

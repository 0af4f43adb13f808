//! What only the other crates of the workspace use. Any release may change it.

pub mod certificate_fault;
pub mod http_proxy;
pub mod lz77;
pub mod url;

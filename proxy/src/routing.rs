//! Takes a request to an endpoint. [`route`] selects its destination, and [`forward`] makes the attempts. The
//! requests of the proxy itself take the same way, through [`callout`].

pub(crate) mod callout;
pub(crate) mod forward;
pub(crate) mod route;

//! The HTTP filters of a request, in every direction. [`chain`] runs them in their order.

pub(crate) mod chain;
pub(crate) mod grpc_web;
pub(crate) mod scripts;

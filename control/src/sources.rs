//! The sources of objects: a directory of YAML files, or the API server of the cluster. Both send the reconciler the
//! same input, and the result of the compilation does not depend on the source.

pub mod api_server;
mod conditions;
pub mod directory;
pub mod files;
mod gateway_ages;
pub mod gateway_api;
mod imports;
pub mod istio_roots;
pub mod last_valid;
mod parser;
mod rejected_policies;
pub mod resolver;
mod saved_texts;
mod unique_objects;
pub(crate) mod unopened;

pub use isthmus_config::search;

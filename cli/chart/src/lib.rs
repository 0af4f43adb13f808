//! The Helm chart `deploy/helm/isthmus` as part of the program, so that `isthmus install` needs neither Helm nor files.
//!
//! The chart alone says which values exist, which of them are valid, and which objects they make. Values enter as a
//! [`settings::Setting`] or a [`ValuesFile`], and are checked against `values.schema.json` there, where an error can
//! name its source. [`render()`] then does what `helm template` does. A test compares the two.
//!
//! | module | content |
//! | --- | --- |
//! | `embedded` | the files of the chart |
//! | `schema` | the types of values, and their validation |
//! | [`values`] | the defaults and names of values, and how values are merged |
//! | [`settings`] | values as `KEY=VALUE`, for `--set` and for the record of an installation |
//! | `file` | files of values |
//! | `render` | the objects for given values |

mod embedded;
mod error;
mod file;
mod render;
mod schema;
pub mod settings;
pub mod values;
mod yaml;

pub use error::Error;
pub use file::ValuesFile;
pub use render::render;

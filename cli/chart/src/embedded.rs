//! The files of the chart, which `build.rs` lists.

use std::sync::LazyLock;

use serde_json::Value;

use crate::yaml;

/// The path and the text of each file, sorted by path.
static FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

pub static METADATA: LazyLock<Value> = LazyLock::new(|| document("Chart.yaml"));
pub static DEFAULTS: LazyLock<Value> = LazyLock::new(|| document("values.yaml"));
pub static SCHEMA: LazyLock<Value> = LazyLock::new(|| document("values.schema.json"));

/// Returns the path and the text of the files whose path has this prefix.
pub fn files(prefix: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    FILES.iter().copied().filter(move |(path, _)| path.starts_with(prefix))
}

#[expect(clippy::expect_used, reason = "the files are part of the program, and the tests parse each of them")]
fn document(path: &str) -> Value {
    let (_, text) = files(path).next().expect("the chart has the file");
    yaml::documents(text).expect("the file is YAML").pop().expect("the file is not empty")
}

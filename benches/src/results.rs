//! Everything that one run has measured, as tables and as JSON.

use anyhow::Result;
use serde_json::Value;

use crate::{
    memory,
    protocols::{report::RowReport, tables},
    report::Report,
};

/// The results of a run; a part that was not measured is empty.
#[derive(Debug, Default)]
pub struct Results {
    /// `hop`, `pair` and `remote`.
    pub cases: Vec<Report>,
    /// `protocols`.
    pub rows: Vec<RowReport>,
    /// `memory`.
    pub memory: Vec<memory::Report>,
}

impl Results {
    /// The tables of all parts.
    #[must_use]
    pub fn tables(&self) -> String {
        let mut parts: Vec<_> = self.cases.iter().map(Report::tables).collect();
        parts.extend((!self.rows.is_empty()).then(|| tables::render(&self.rows)));
        parts.extend((!self.memory.is_empty()).then(|| memory::table(&self.memory)));
        parts.join("\n\n")
    }

    /// One array for all parts. Each element has its name in `case` and the figures of each proxy in `lines`.
    ///
    /// # Errors
    /// Fails if a result cannot be serialized.
    pub fn json(&self) -> Result<Vec<Value>> {
        let cases = self.cases.iter().map(serde_json::to_value);
        let rows = self.rows.iter().map(serde_json::to_value);
        let memory = self.memory.iter().map(serde_json::to_value);
        Ok(cases.chain(rows).chain(memory).collect::<Result<_, _>>()?)
    }

    /// The names of the rows in which a proxy failed.
    #[must_use]
    pub fn failed_rows(&self) -> Vec<&str> {
        self.rows.iter().filter(|row| !row.failures.is_empty()).map(|row| row.name.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{case::Case, protocols::report::tests::report};

    #[test]
    fn a_row_has_the_json_keys_of_a_case() {
        let row = report("pair/tcp/1MB/upload", 50.0);
        let case = Report::new(Case::Hop, row.samples.clone());
        let json = Results { cases: vec![case], rows: vec![row], memory: Vec::new() }.json().unwrap();
        assert_eq!(json[0]["case"], "hop");
        assert_eq!(json[1]["case"], "pair/tcp/1MB/upload");
        assert_eq!(json[1]["lines"], json[0]["lines"]);
        assert_eq!(json[1]["samples"], json[0]["samples"]);
        assert_eq!(json[1]["lines"][1]["ours_to_this"], 0.5);
    }
}

//! `isthmus analyze`: finds the errors in a directory of YAML files that control would report, without a mesh.

use std::path::Path;

use anyhow::{Context, Result, bail};
use isthmus_core::resource::{Object, ObjectError, parse_documents};
use serde_json::{Value, json};

use crate::output::{
    OutputArgs, OutputFormat, stdout,
    table::{self, Column, field},
};

const FINDINGS: [Column; 4] = [
    ("FILE", |row| field(row, "file")),
    ("LINE", |row| field(row, "line")),
    ("FIELD", |row| field(row, "field")),
    ("REASON", |row| field(row, "reason")),
];

/// Runs `isthmus analyze`: parses every YAML file of a directory and prints the errors.
///
/// # Errors
/// Fails if the directory cannot be read, or if any object is invalid.
pub fn run(directory: &Path, output: OutputArgs) -> Result<()> {
    let mut findings = vec![];
    let (mut valid, mut invalid) = (0, 0);
    let entries = std::fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?;
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    files.sort();
    for path in files.iter().filter(|path| path.extension().is_some_and(|ext| ext == "yaml" || ext == "yml")) {
        let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        for document in parse_documents(&path.display().to_string(), &text) {
            let errors = errors_of(document, &path.display().to_string());
            valid += usize::from(errors.is_empty());
            invalid += usize::from(!errors.is_empty());
            findings.extend(errors);
        }
    }
    if invalid > 0 || output.output == OutputFormat::Json {
        table::print(&Value::Array(findings), output, &FINDINGS)?;
    }
    if invalid > 0 {
        bail!("{invalid} of {} objects in {} are invalid", valid + invalid, directory.display());
    }
    if output.output != OutputFormat::Json {
        stdout::write_line(format_args!("all {valid} objects in {} are valid", directory.display()));
    }
    Ok(())
}

/// Returns the errors of a document as rows.
fn errors_of(document: Result<Object, Vec<ObjectError>>, file: &str) -> Vec<Value> {
    let row =
        |error: ObjectError| json!({ "file": file, "line": error.line, "field": error.field, "reason": error.reason });
    document.map_or_else(|errors| errors.into_iter().map(row).collect(), |_| vec![])
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: OutputArgs = OutputArgs { output: OutputFormat::Table };

    fn project() -> &'static Path {
        Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
    }

    #[test]
    fn examples_are_valid() {
        for directory in ["bookinfo", "failover", "telemetry"] {
            run(&project().join("deploy/examples").join(directory), TABLE).unwrap();
        }
    }

    #[test]
    fn objects_in_the_documentation_are_valid() {
        let pages = std::fs::read_dir(project().join("docs")).unwrap().map(|entry| entry.unwrap().path());
        for page in pages.filter(|path| path.extension().is_some_and(|ext| ext == "md")) {
            let text = std::fs::read_to_string(&page).unwrap();
            let blocks = text.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next());
            for object in blocks.filter(|block| block.starts_with("apiVersion: isthmus.dev/")) {
                let errors: Vec<_> =
                    parse_documents("", object).into_iter().flat_map(|document| errors_of(document, "")).collect();
                assert!(errors.is_empty(), "{}: {errors:?}\n{object}", page.display());
            }
        }
    }

    #[test]
    fn invalid_policy_is_reported_with_its_fields() {
        let policy = "apiVersion: isthmus.dev/v1alpha1\nkind: FailoverPolicy\nmetadata: {name: a}\n\
                      spec: {leave: {healthyShare: 2}, tiers: [{}]}\n";
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("a.yaml"), policy).unwrap();
        let error = run(directory.path(), TABLE).unwrap_err().to_string();
        assert!(error.starts_with("1 of 1 objects in "), "{error}");
        let document = parse_documents("a.yaml", policy).remove(0);
        let fields: Vec<_> = errors_of(document, "a.yaml").iter().map(|row| field(row, "field")).collect();
        assert_eq!(fields, ["spec.tiers[0]", "spec.leave.healthyShare"]);
    }
}

//! The reference of commands and of metrics is made of the code. `ISTHMUS_GOLDEN=write` rewrites the pages.

mod commands;
mod metrics;

use std::path::Path;

/// Compares the part of a page from `<!-- generated: NAME -->` to `<!-- end -->` with `expected`, or rewrites it.
fn compare(page: &str, name: &str, expected: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference").join(page);
    let text = std::fs::read_to_string(&path).unwrap();
    let start = format!("<!-- generated: {name} -->");
    let end = "<!-- end -->";
    let (before, rest) = text.split_once(&start).unwrap_or_else(|| panic!("{page} lacks {start}"));
    let (actual, after) = rest.split_once(end).unwrap_or_else(|| panic!("{page} lacks {end} after {start}"));
    let expected = format!("\n\n{}\n\n", expected.trim());
    if std::env::var_os("ISTHMUS_GOLDEN").is_some_and(|value| value == "write") {
        std::fs::write(path, format!("{before}{start}{expected}{end}{after}")).unwrap();
    } else {
        let difference = actual.lines().zip(expected.lines()).find(|(actual, expected)| actual != expected);
        assert!(
            actual == expected,
            "{page} is stale at {name}; run this test with ISTHMUS_GOLDEN=write: {difference:#?}"
        );
    }
}

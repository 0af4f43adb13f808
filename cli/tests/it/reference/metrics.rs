//! The tables of `docs/reference/metrics.md`.

use isthmus_runtime::metrics::Description;

#[test]
fn the_reference_has_every_metric_in_the_code_and_no_other() {
    let control = [isthmus_control::metrics::catalog::ALL, isthmus_kubernetes::request_metrics::ALL].concat();
    for (name, metrics) in [
        ("requests", isthmus_proxy::metrics::standard::ALL),
        ("proxy", isthmus_proxy::metrics::catalog::ALL),
        ("gateway", isthmus_gateway::metrics::catalog::ALL),
        ("control", control.as_slice()),
        ("federation", isthmus_federation::metrics::catalog::ALL),
        ("node-agent", isthmus_node::metrics::catalog::ALL),
        ("node-proxy", isthmus_proxy::metrics::node::ALL),
        ("process", isthmus_runtime::metrics::catalog::ALL),
    ] {
        let rows: String = metrics.iter().map(row).collect();
        super::compare("metrics.md", name, &format!("| metric | type | meaning |\n| --- | --- | --- |\n{rows}"));
    }
}

fn row(Description { name, kind, labels, help }: &Description) -> String {
    // The header of a scrape has the help as it is, and OpenMetrics would need an escape for these characters.
    assert!(!help.contains(['"', '\\']), "the help of {name} has a quote or a backslash");
    let labels = if labels.is_empty() { String::new() } else { format!("<br>`{{{}}}`", labels.join(",")) };
    format!("| `{name}`{labels} | {kind} | {help} |\n")
}

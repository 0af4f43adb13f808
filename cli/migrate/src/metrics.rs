//! Reads the samples of a proxy from Prometheus' text format.

/// One value of a metric.
#[derive(Debug)]
pub struct Sample<'a> {
    pub name: &'a str,
    /// The labels as they are written. The values that a move looks at have no escapes.
    labels: Vec<(&'a str, &'a str)>,
    /// The value, without its fraction.
    pub value: u64,
}

impl<'a> Sample<'a> {
    /// Returns the value of a label, or an empty one.
    pub fn label(&self, key: &str) -> &'a str {
        self.labels.iter().find(|(name, _)| *name == key).map_or("", |(_, value)| value)
    }
}

/// Returns the samples of a text. It skips comments, the buckets of histograms, and lines that are no samples.
pub fn samples(text: &str) -> impl Iterator<Item = Sample<'_>> {
    text.lines().filter(|line| !line.starts_with('#')).filter_map(sample)
}

fn sample(line: &str) -> Option<Sample<'_>> {
    let (name, mut rest) = line.split_at_checked(line.find(['{', ' '])?)?;
    if name.ends_with("_bucket") {
        return None;
    }
    let mut labels = vec![];
    if let Some(mut inner) = rest.strip_prefix('{') {
        while !inner.starts_with('}') {
            let (key, after) = inner.split_once("=\"")?;
            let (value, after) = after.split_at_checked(closing_quote(after)?)?;
            labels.push((key, value));
            inner = after.get(1..)?.trim_start_matches(',');
        }
        rest = inner.get(1..)?;
    }
    let value: f64 = rest.split_whitespace().next()?.parse().ok()?;
    Some(Sample { name, labels, value: value as u64 })
}

fn closing_quote(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    text.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_of_a_label_may_look_like_the_end_of_the_labels() {
        let text =
            "# TYPE a counter\na{tag=\"x\\\"} 9,\\\\\",code=\"503\"} 3\nb 1.8e9\nc_bucket{le=\"1\"} 1\nd{e=\"\nü\n";
        let found: Vec<_> = samples(text).map(|sample| (sample.name, sample.label("code"), sample.value)).collect();
        assert_eq!(found, [("a", "503", 3), ("b", "", 1_800_000_000)]);
    }
}

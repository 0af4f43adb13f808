//! The two text formats of a scrape. Their samples are the same; only OpenMetrics has exemplars.

/// The format of a scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Prometheus' text format 0.0.4.
    Text,
    /// OpenMetrics 1.0.
    OpenMetrics,
}

impl Format {
    /// Returns the format that an `Accept` field prefers (RFC 9110, 12.5.1), or that a `Content-Type` field names.
    #[must_use]
    pub fn negotiate(field: &str) -> Self {
        let field = field.to_ascii_lowercase();
        let weight_of = |media_type: &str| {
            let weight = |range: &str| {
                let mut parts = range.split(';').map(str::trim);
                parts.next().filter(|name| *name == media_type)?;
                parts.find_map(|part| part.strip_prefix("q=")).unwrap_or("1").parse::<f32>().ok()
            };
            field.split(',').filter_map(weight).fold(0.0, f32::max)
        };
        let open_metrics = weight_of("application/openmetrics-text");
        if open_metrics > 0.0 && open_metrics >= weight_of("text/plain") { Self::OpenMetrics } else { Self::Text }
    }

    /// Returns the value of `Content-Type`.
    #[must_use]
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Text => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }

    /// Returns the lines before the samples of a metric. OpenMetrics names a counter without its suffix there.
    #[must_use]
    pub fn header(self, name: &str, kind: &str, help: &str) -> String {
        let has_suffix = self == Self::OpenMetrics && kind == "counter";
        let name = name.strip_suffix("_total").filter(|_| has_suffix).unwrap_or(name);
        format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
    }

    /// Returns what follows the last metric.
    pub(super) fn end(self) -> &'static str {
        match self {
            Self::Text => "",
            Self::OpenMetrics => "# EOF\n",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_metrics_is_for_scrapers_that_prefer_it() {
        for (accept, format) in [
            ("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;q=0.3,*/*;q=0.2", Format::OpenMetrics),
            ("Application/OpenMetrics-Text; version=1.0.0", Format::OpenMetrics),
            ("application/openmetrics-text;q=0.5, text/plain", Format::Text),
            ("application/openmetrics-text;q=0", Format::Text),
            ("application/openmetrics-text;q=NaN,,;", Format::Text),
            ("*/*", Format::Text),
            ("", Format::Text),
        ] {
            assert_eq!(Format::negotiate(accept), format, "{accept}");
        }
    }
}

//! The YAML document around a line of a file, which may be invalid.

use isthmus_config::resource::Metadata;
use isthmus_dashboard::{api::Excerpt, clip};
use serde::Deserialize;

/// The lines of an excerpt before its fault.
const LINES_BEFORE: u64 = 5;
/// All lines of an excerpt.
const LINES: usize = 12;
/// Excerpts go to all clusters, and a misplaced file may have secrets. Only Services and these API groups are
/// shown.
const SHOWN_GROUPS: [&str; 3] = [".istio.io/", "isthmus.dev/", "multicluster.x-k8s.io/"];

pub(super) struct Document<'a> {
    /// Its lines with their numbers in the file.
    lines: Vec<(u64, &'a str)>,
}

impl<'a> Document<'a> {
    /// Returns `None` for line 0, which stands for an unknown one.
    pub(super) fn at(text: &'a str, line: u64) -> Option<Self> {
        let mut lines = vec![];
        for (number, content) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
            match content.starts_with("---") {
                true if number > line => break,
                true => lines.clear(),
                false => lines.push((number, content)),
            }
        }
        (line > 0).then_some(Self { lines })
    }

    pub(super) fn kind_and_name(&self) -> Option<(String, String)> {
        #[derive(Deserialize)]
        struct Head {
            kind: String,
            metadata: Metadata,
        }
        let text: String = self.lines.iter().flat_map(|(_, line)| [line, "\n"]).collect();
        let Head { kind, metadata } = serde_saphyr::from_str(&text).ok()?;
        Some((clip(&kind, 63), clip(&format!("{}/{}", metadata.namespace, metadata.name), 317)))
    }

    pub(super) fn excerpt(&self, line: u64) -> Option<Excerpt> {
        let values = |key| self.lines.iter().filter_map(move |(_, line)| line.strip_prefix(key)).map(str::trim);
        let [version] = values("apiVersion:").collect::<Vec<_>>()[..] else { return None };
        let is_shown = SHOWN_GROUPS.iter().any(|group| version.contains(group)) || values("kind:").eq(["Service"]);
        let lines = || self.lines.iter().filter(|(number, _)| is_shown && number + LINES_BEFORE >= line).take(LINES);
        let text = lines().map(|(_, line)| clip(line, 200)).collect::<Vec<_>>().join("\n");
        Some(Excerpt { from: lines().next()?.0, text })
    }
}

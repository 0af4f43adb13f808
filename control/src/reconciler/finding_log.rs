//! Logs the findings of the compiler, each at the level that its kind deserves. `isthmus config` lists all of them, so the
//! log has only a few lines for each file.

use std::collections::BTreeMap;

use isthmus_config::compile::finding::Kind;

use crate::objects::Diagnostic;

/// The most lines for the findings of one kind in one file, after one compilation.
const MAX_LINES: usize = 10;

/// Logs findings. The field `similar` counts those that a line stands for beside its own.
pub(super) fn log<'a>(diagnostics: impl Iterator<Item = &'a Diagnostic>) {
    for (diagnostic, similar) in summarize(diagnostics) {
        let similar = (similar > 0).then_some(similar);
        match diagnostic.kind {
            kind if kind.is_unresolved_reference() => {
                tracing::warn!(%diagnostic, similar, "an object refers to something that does not exist; the rest of it is active");
            }
            Kind::DeniesAll => {
                tracing::error!(%diagnostic, similar, "a guard cannot be used; what it selects is denied");
            }
            Kind::NotEnforced => tracing::warn!(%diagnostic, similar, "a security policy is not enforced everywhere"),
            Kind::Unsupported => {
                tracing::warn!(%diagnostic, similar, "an object is active, but a part of it may not work as intended");
            }
            Kind::NotExported => {
                tracing::warn!(%diagnostic, similar, "other clusters cannot reach a part of an export")
            }
            Kind::ExportConflict(_) => {
                tracing::warn!(%diagnostic, similar, "the exports of a service differ; the oldest export decides");
            }
            Kind::Overridden => {
                tracing::info!(%diagnostic, similar, "a policy has no effect, because others take precedence");
            }
            Kind::TakesPrecedence => {
                tracing::info!(%diagnostic, similar, "an object takes precedence over another one")
            }
            Kind::FullyInvalid => tracing::error!(%diagnostic, similar, "an object cannot be used"),
            _ => tracing::error!(%diagnostic, similar, "a part of an object is invalid; the rest of it is active"),
        }
    }
}

/// Returns the findings to log, each with the number of those that it stands for.
fn summarize<'a>(diagnostics: impl Iterator<Item = &'a Diagnostic>) -> Vec<(&'a Diagnostic, usize)> {
    let mut groups = BTreeMap::<_, Vec<(&Diagnostic, usize)>>::new();
    for diagnostic in diagnostics {
        let lines = groups.entry((&diagnostic.file, diagnostic.kind)).or_default();
        // Once the lines are used up, the last one stands for the rest.
        let position = lines.iter().position(|(first, _)| first.reason == diagnostic.reason).unwrap_or(MAX_LINES - 1);
        match lines.get_mut(position) {
            Some((_, similar)) => *similar += 1,
            None => lines.push((diagnostic, 0)),
        }
    }
    groups.into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_that_each_rule_has_takes_one_line_and_a_file_takes_few() {
        let finding = |file: &str, line, reason| Diagnostic {
            file: file.into(),
            line,
            field: "spec".into(),
            kind: Kind::Unsupported,
            reason,
        };
        let same = (0..100).map(|line| finding("a", line, "add ports".into()));
        let all: Vec<_> = same.chain((0..12).map(|line| finding("b", line, line.to_string()))).collect();
        let similar: Vec<_> = summarize(all.iter()).into_iter().map(|(_, similar)| similar).collect();
        assert_eq!(similar, [99, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]);
    }
}

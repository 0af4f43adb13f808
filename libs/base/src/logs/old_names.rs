//! Translates the names that crates and modules had in earlier releases, so that a log filter keeps its lines.

use super::moves::MOVES;

/// Returns the directives that apply the given ones to code that has moved. They are added to the given directives,
/// because an old name may still name other code.
pub(super) fn translate(given: &[&str]) -> Vec<String> {
    let mut given: Vec<_> = given.iter().copied().map(Directive::parse).collect();
    // Of two directives for one target the later one counts, and that must be the one with the more specific old name.
    given.sort_by_key(|directive| directive.target.len());
    let mut translated = vec![];
    for directive in &given {
        for (old, new) in MOVES {
            let Some(target) = directive.target_after_move(old, new) else { continue };
            // Whoever also uses the new name, and is as specific with it, means that directive.
            let is_overruled = given.iter().any(|other| {
                let has_new_name = other.selects(&target) && !other.selects(old);
                has_new_name && !other.has_span() && !directive.has_span() && other.depth() >= directive.depth()
            });
            if !is_overruled {
                translated.push(format!("{target}{}", directive.rest));
            }
        }
    }
    translated
}

/// One part of a filter: `target[span]=level`.
struct Directive<'a> {
    target: &'a str,
    rest: &'a str,
}

impl<'a> Directive<'a> {
    fn parse(text: &'a str) -> Self {
        let (target, rest) = text.split_at(text.find(['[', '=']).unwrap_or(text.len()));
        Self { target, rest }
    }

    /// As in `EnvFilter`, a target selects every module whose name begins with it, even in the middle of a word.
    fn selects(&self, module: &str) -> bool {
        module.starts_with(self.target)
    }

    fn has_span(&self) -> bool {
        self.rest.starts_with('[')
    }

    fn depth(&self) -> usize {
        self.target.matches("::").count()
    }

    /// Returns the target for the lines that this directive has lost by the move, or `None` if it has lost none.
    fn target_after_move(&self, old: &str, new: &str) -> Option<String> {
        if self.selects(old) {
            return (!self.selects(new)).then(|| new.to_owned());
        }
        let child = self.target.strip_prefix(old)?.strip_prefix("::")?;
        Some(format!("{new}::{child}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_old_name_selects_its_new_module() {
        for (old, new) in MOVES {
            let directive = format!("{old}=trace");
            assert!(translate(&[&directive]).contains(&format!("{new}=trace")), "{old} does not select {new}");
        }
    }

    #[test]
    fn parents_children_and_spans_follow_a_move() {
        assert!(translate(&["isthmus_gateway::tunnel=off"]).contains(&"isthmus_gateway::peering::dial=off".into()));
        assert_eq!(translate(&["isthmus_scenarios::wan=debug"]), ["isthmus_localmesh::wan=debug"]);
        assert_eq!(translate(&["isthmus_ca::service[call{id=1}]=debug"]), ["isthmus_ca::grpc[call{id=1}]=debug"]);
    }

    #[test]
    fn a_filter_that_has_lost_no_lines_gets_no_directive() {
        let given = ["info", "isthmus=warn", "isthmus_proxy=debug", "isthmus_ca::services=off", "[call]=trace", ""];
        assert!(translate(&given).is_empty());
    }

    #[test]
    fn the_more_specific_old_name_counts() {
        let translated = translate(&["isthmus_gateway::tunnel::dial=off", "isthmus_gateway::tunnel=debug"]);
        assert_eq!(translated.last().unwrap(), "isthmus_gateway::peering::dial=off");
    }

    #[test]
    fn a_new_name_overrules_an_old_name_that_is_not_more_specific() {
        assert!(translate(&["isthmus_base=off", "isthmus_runtime=debug"]).is_empty());
        assert_eq!(translate(&["isthmus_base=off", "isthmus_runtime::tls=debug"]), ["isthmus_base::tls=debug"]);
    }
}

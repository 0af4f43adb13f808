//! Reads a log filter, and adds the directives that an operator should not have to write.

use tracing_subscriber::{EnvFilter, filter::LevelFilter};

use super::old_names;

/// Libraries that log during normal operation, with the levels that they get in place of `error`, `warn` and `info`.
const NOISY_LIBRARIES: [(&str, LevelFilter); 3] = [
    // It logs routine steps of the leader, and warns about every peer that is not up yet. The member logs a lost quorum.
    ("openraft", LevelFilter::ERROR),
    // They log every failed request as an error. Their callers log the failures that matter.
    ("kube_client", LevelFilter::OFF),
    ("kube_runtime", LevelFilter::OFF),
];

/// A valid log filter.
pub(super) struct Filter {
    /// The operator's directives.
    pub(super) shown: String,
    /// The same directives, and those that they imply.
    pub(super) effective: EnvFilter,
}

impl Filter {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let invalid = |error| format!("{text:?} is not a log filter: {error}");
        let shown = EnvFilter::try_new(text).map_err(invalid)?.to_string();
        let given: Vec<_> = shown.split(',').collect();
        let mut directives = for_noisy_libraries(&given);
        directives.extend(old_names::translate(&given));
        // Of two directives for one target, the later one counts.
        directives.push(shown.clone());
        Ok(Self { shown, effective: EnvFilter::try_new(directives.join(",")).map_err(invalid)? })
    }
}

/// Returns the directives that quieten libraries. Whoever names a library, or asks for `debug`, gets its lines.
fn for_noisy_libraries(given: &[&str]) -> Vec<String> {
    if !given.iter().any(|directive| ["error", "warn", "info"].contains(directive)) {
        return vec![];
    }
    let targets = given.iter().filter_map(|directive| Some(directive.split_once('=')?.0));
    let is_named = |library: &str| targets.clone().any(|target| library.starts_with(target));
    let unnamed = NOISY_LIBRARIES.iter().filter(|(library, _)| !is_named(library));
    unnamed.map(|(library, level)| format!("{library}={level}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the effective directives in alphabetical order.
    fn effective(text: &str) -> String {
        let text = Filter::parse(text).unwrap().effective.to_string();
        let mut directives: Vec<_> = text.split(',').collect();
        directives.sort_unstable();
        directives.join(",")
    }

    #[test]
    fn noisy_libraries_are_quiet_unless_the_filter_asks_for_their_lines() {
        assert_eq!(effective("INFO"), "info,kube_client=off,kube_runtime=off,openraft=error");
        assert_eq!(Filter::parse("info").unwrap().shown, "info");
        assert_eq!(effective("info,kube=warn,openraft=info"), "info,kube=warn,openraft=info");
        assert_eq!(effective("debug"), "debug");
        assert_eq!(effective("off"), "off");
    }

    #[test]
    fn a_filter_that_names_a_renamed_crate_sets_the_level_of_the_new_one() {
        assert!(effective("isthmus_scenarios=debug").contains("isthmus_localmesh=debug"));
    }

    #[test]
    fn an_old_name_is_shown_as_given_and_applies_to_the_moved_module() {
        let text = "isthmus_proxy::dns=debug";
        assert_eq!(Filter::parse(text).unwrap().shown, text);
        assert_eq!(effective(text), "isthmus_proxy::dns=debug,isthmus_proxy::outbound::dns=debug");
    }

    #[test]
    fn a_module_can_be_named_by_the_crate_that_reexports_it() {
        assert_eq!(effective("isthmus_runtime::tls=debug"), "isthmus_base::tls=debug,isthmus_runtime::tls=debug");
        assert_eq!(effective("isthmus_base=off,isthmus_runtime=debug"), "isthmus_base=off,isthmus_runtime=debug");
    }
}

//! Finds the values of a policy that no call can have. A DENY rule with such a value looks like a protection and is none.

use isthmus_mesh::{
    header_name::is_token,
    model::ingress::Normalization,
    name::SpiffeId,
    policy_attribute::{Attribute, pattern::Pattern},
    request::path,
};

use super::{ActionSpec, AuthorizationPolicySpec, FieldPair, validation::value_warning};

/// Stands for what a wildcard matches. It is valid in every attribute, and completes no escape of a path.
const FILLER: &str = "x";

impl AuthorizationPolicySpec {
    /// Returns the path and the reason of each value that matches nothing while paths are normalised in this mode. Values
    /// that [`Self::warnings`] names are left out.
    #[must_use]
    pub fn unmatchable_values(&self, mode: Normalization) -> Vec<(String, String)> {
        let mut found = vec![];
        for (path, FieldPair { attribute, lists }) in self.pairs() {
            if matches!(&attribute, Attribute::Header(name) if !is_header_name(name)) {
                found.push((format!("{path}.key"), "no header has this name; use letters, digits and '-'".into()));
            }
            for (name, values) in lists {
                let denies = (self.action == ActionSpec::Allow) == name.starts_with("not");
                for (index, value) in values.iter().enumerate() {
                    let Some(remedy) = problem(&attribute, value, mode, denies) else { continue };
                    let reason = format!("{:?}: it matches nothing; {remedy}", format!("{value:.100}"));
                    found.push((format!("{path}.{name}[{index}]"), reason));
                }
            }
        }
        found
    }
}

fn is_header_name(name: &str) -> bool {
    is_token(name) || [":authority", ":method", ":path", ":scheme"].contains(&name)
}

/// Says what is wrong with a value. `denies`: a match counts against the caller.
fn problem(attribute: &Attribute, value: &str, mode: Normalization, denies: bool) -> Option<String> {
    if value_warning(attribute, value).is_some() {
        return None;
    }
    let pattern = attribute.pattern(value).ok()?;
    let has_only = |others: &str| {
        value.chars().all(|one| one.is_ascii_lowercase() || one.is_ascii_digit() || one == '*' || others.contains(one))
    };
    let remedy = match attribute {
        Attribute::Path => return path_problem(&pattern, value, mode, denies),
        Attribute::Method if !is_token(value) => "write each method as an item of its own",
        Attribute::Host if !value.chars().all(|one| one.is_ascii_alphanumeric() || "*-._:[]".contains(one)) => {
            "write one host in ASCII, without a scheme or a path"
        }
        Attribute::Sni if !has_only("-._") => "write one host in lower case, without a scheme or a port",
        Attribute::Principal if !has_only("-._/") || !fits_a_principal(&pattern) => {
            "write <trust domain>/ns/<namespace>/sa/<account> in lower case"
        }
        Attribute::Namespace | Attribute::Cluster if !has_only("-") => "write one name, of a-z, 0-9 and '-'",
        Attribute::ServiceAccount | Attribute::TrustDomain if !has_only("-._/") => "write one name in lower case",
        Attribute::RequestPrincipal if pattern.has_literal_asterisk() => "only one * at the start or end is a wildcard",
        Attribute::RequestPrincipal if matches!(&pattern, Pattern::Exact(text) if !has_subject(text)) => {
            "write <issuer>/<subject>, or <issuer>/* for all subjects"
        }
        Attribute::Header(_) if value.trim_ascii() != value => "the value of a header has no spaces at its ends",
        Attribute::Port if pattern == Pattern::Exact("0".into()) => "ports begin at 1",
        _ => return None,
    };
    Some(remedy.into())
}

/// Returns true if a slash follows the issuer. Those of `https://` do not count.
fn has_subject(principal: &str) -> bool {
    principal.split_once("://").map_or(principal, |(_, rest)| rest).contains('/')
}

fn fits_a_principal(pattern: &Pattern) -> bool {
    match pattern {
        Pattern::Exact(text) => format!("spiffe://{text}").parse::<SpiffeId>().is_ok(),
        Pattern::Prefix(text) => {
            let segments: Vec<_> = text.split('/').collect();
            // The last segment may be incomplete.
            let has = |index: usize, word: &str| match segments.get(index) {
                Some(segment) if index + 1 == segments.len() => word.starts_with(segment),
                segment => segment.is_none_or(|segment| *segment == word),
            };
            has(1, "ns") && has(3, "sa") && segments.len() <= 5
        }
        _ => true,
    }
}

/// Sends a path that the value matches through the normalisation of requests.
fn path_problem(pattern: &Pattern, value: &str, mode: Normalization, denies: bool) -> Option<String> {
    let sample = match pattern {
        Pattern::Exact(text) => text.clone(),
        Pattern::Prefix(text) => format!("{text}{FILLER}"),
        Pattern::Suffix(text) => format!("/{FILLER}{text}"),
        Pattern::Template(_) => value.replace("{**}", FILLER).replace("{*}", FILLER),
        _ => return None,
    };
    if !sample.starts_with('/') {
        return Some("a path begins with /".into());
    }
    let normal = path::normalize(sample.as_bytes(), mode).filter(|_| !sample.contains('#'));
    let Some(normal) = normal else { return Some("requests with such a path are refused before".into()) };
    let normal = String::from_utf8_lossy(&normal);
    // Towards a denial, `/caf%C3%A9` is also read as `/café`.
    let is_other_reading = || path::alternatives(&normal, mode).iter().any(|other| other.path == sample);
    if normal == sample || denies && is_other_reading() {
        return None;
    }
    Some(format!("a path such as {sample:.100} is normalised to {normal:.100} first, so write that form"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reasons(action: &str, rule: &str, mode: Normalization) -> Vec<String> {
        let spec = format!("{{action: {action}, rules: [{{{rule}}}]}}");
        let spec: AuthorizationPolicySpec = serde_saphyr::from_str(&spec).unwrap();
        assert_eq!(spec.validation_errors(), []);
        spec.unmatchable_values(mode).into_iter().map(|(_, reason)| reason).collect()
    }

    fn rule(field: &str, value: &str) -> String {
        match field.split_once(' ').unwrap() {
            ("from", name) => format!("from: [{{source: {{{name}: ['{value}']}}}}]"),
            ("to", name) => format!("to: [{{operation: {{{name}: ['{value}']}}}}]"),
            (_, key) => format!("when: [{{key: '{key}', values: ['{value}']}}]"),
        }
    }

    #[test]
    fn a_value_that_no_call_can_have_is_named_and_its_neighbours_are_not() {
        for (field, unmatchable, fine) in [
            (
                "to paths",
                "admin|admin/*|/%61dmin|/a/../b*|*/./a|/{*}/%61|/a#b|/a%00|/a\\b",
                "*|/.*|*.js|/a%2f|/é|/{**}",
            ),
            ("to methods", "GET,POST|GET ", "GET|P*|*"),
            ("to hosts", "https://a.test|a.test/b|é.test", "A.test:80|*.test|[::1]"),
            ("to ports", "0", "80"),
            (
                "from principals",
                "cart|td/ns/a|td/a/*|td/ns/A/sa/b|td/ns/a/b/*",
                "*|td/n*|td/ns/a/*|*/sa/b|td/ns/a/sa/b",
            ),
            ("from namespaces", "Shop|a,b|a/b", "*a*|a-1"),
            ("from serviceAccounts", "a/Cart", "a/b.c"),
            ("from clusters", "us-east.mesh.local", "us-*"),
            ("from requestPrincipals", "ann|https://id.test|https://*.test/a", "*|i/a|https://id.test/*|*@a.test"),
            ("when connection.sni", "A.test|a.test:443", "*.test"),
            ("when request.headers[x-a]", " a|a ", "a b|a *"),
        ] {
            for (values, expected) in [(unmatchable, 1), (fine, 0)] {
                for value in values.split('|') {
                    let found = reasons("DENY", &rule(field, value), Normalization::Default);
                    assert_eq!(found.len(), expected, "{field} {value}: {found:?}");
                }
            }
        }
        assert_eq!(reasons("DENY", &rule("when request.headers[x a]", "b"), Normalization::Default).len(), 1);
    }

    #[test]
    fn the_mode_and_the_action_decide_on_a_path() {
        let of = |action, path, mode| reasons(action, &rule("to paths", path), mode);
        assert!(of("DENY", "/%61dmin", Normalization::Default)[0].contains("normalised to /admin"));
        assert!(of("DENY", "/%61dmin", Normalization::None).is_empty());
        assert!(of("DENY", "/a//b", Normalization::MergeSlashes)[0].contains("/a/b"));
        assert!(of("ALLOW", "/é", Normalization::Default)[0].contains("/%C3%A9"));
    }
}

//! The checks of Istio's webhook and CRD, and warnings for valid rules that do not mean what they seem to.

use isthmus_mesh::policy_attribute::Attribute;

use super::{ActionSpec, AuthorizationPolicySpec, FieldPair, RuleSpec};

/// The most rules of a policy, and sources or operations of a rule. Istio's CRD has this limit for rules and sources.
const MAX_ITEMS: usize = 512;
/// The most values of a policy. Each proxy that it selects indexes them.
const MAX_VALUES: usize = 65_536;
const MAX_VALUE_BYTES: usize = 4096;
/// Istio's limits for one list of service accounts.
const MAX_ACCOUNTS: usize = 16;
const MAX_ACCOUNT_BYTES: usize = 320;
const ENVOY_METADATA: &str = "experimental.envoy.filters.";

/// The path of a field, and what is wrong with it.
type Fault = (String, String);

impl AuthorizationPolicySpec {
    /// Returns the path and the reason of each invalid field, apart from the selector and the targets.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<Fault> {
        let values: usize = self.pairs().flat_map(|(_, pair)| pair.lists).map(|(_, values)| values.len()).sum();
        if self.rules.len() > MAX_ITEMS || values > MAX_VALUES {
            let reason = format!("it has more than {MAX_ITEMS} rules or {MAX_VALUES} values; split the policy");
            return vec![("spec.rules".into(), reason)];
        }
        let mut errors = Vec::from_iter(self.action_error().map(|(field, reason)| (field.into(), reason.into())));
        errors.extend(self.rules().flat_map(|(path, rule)| rule.structure_errors(&path)));
        for (path, pair) in self.pairs() {
            errors.extend(list_errors(&path, &pair, self.action));
            errors.extend(value_faults(&path, &pair, value_error));
        }
        errors
    }

    /// Returns the path and the reason of each valid field that is likely a mistake.
    #[must_use]
    pub fn warnings(&self) -> Vec<Fault> {
        let mut warnings = vec![];
        for (path, pair) in self.pairs() {
            warnings.extend(value_faults(&path, &pair, value_warning));
            if matches!(pair.attribute, Attribute::Unknown(_)) {
                let result = if self.action == ActionSpec::Allow { "never matches" } else { "matches without it" };
                let reason = format!("there are no Envoy filters whose metadata it could read, so the rule {result}");
                warnings.push((format!("{path}.key"), reason));
            }
        }
        let on_all_tcp = self.rules().filter(|(_, rule)| self.action == ActionSpec::Deny && rule.has_only_http());
        let reason = "it has only HTTP fields, so it denies every connection to a TCP port; add ports";
        warnings.extend(on_all_tcp.map(|(path, _)| (path, reason.into())));
        warnings
    }

    fn rules(&self) -> impl Iterator<Item = (String, &RuleSpec)> {
        self.rules.iter().enumerate().map(|(index, rule)| (format!("spec.rules[{index}]"), rule))
    }

    /// Returns the fields of all rules, each with the path of its source, operation or condition.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (String, FieldPair<'_>)> {
        let parts = self.rules().flat_map(|(path, rule)| rule.parts(&path));
        parts.flat_map(|(path, pairs)| pairs.into_iter().map(move |pair| (path.clone(), pair)))
    }

    fn action_error(&self) -> Option<(&'static str, &'static str)> {
        match (self.action, self.provider.as_ref().map(|provider| provider.name.as_str())) {
            (ActionSpec::Deny | ActionSpec::Custom, _) if self.rules.is_empty() => {
                Some(("spec.rules", "without rules this action never applies; write rules: [{}] for every call"))
            }
            (ActionSpec::Custom, None | Some("")) => {
                Some(("spec.provider.name", "CUSTOM needs one of the mesh configuration's extensionProviders"))
            }
            (ActionSpec::Custom, _) | (_, None) => None,
            (_, Some(_)) => Some(("spec.provider", "only the action CUSTOM has a provider; set it or remove this")),
        }
    }
}

impl RuleSpec {
    /// Returns the fields of each source, operation and condition, with its path.
    fn parts(&self, path: &str) -> Vec<(String, Vec<FieldPair<'_>>)> {
        let (from, to) = (self.from.iter().flatten().enumerate(), self.to.iter().flatten().enumerate());
        let from = from.map(|(index, from)| (format!("{path}.from[{index}].source"), from.source.pairs()));
        let to = to.map(|(index, to)| (format!("{path}.to[{index}].operation"), to.operation.pairs()));
        let when =
            self.when.iter().enumerate().map(|(index, when)| (format!("{path}.when[{index}]"), vec![when.pair()]));
        from.chain(to).chain(when).collect()
    }

    fn structure_errors(&self, path: &str) -> Vec<Fault> {
        let mut errors = vec![];
        for (name, length) in [("from", self.from.as_ref().map(Vec::len)), ("to", self.to.as_ref().map(Vec::len))] {
            if length.is_some_and(|length| !(1..=MAX_ITEMS).contains(&length)) {
                let reason = format!("it must have 1 to {MAX_ITEMS} items; leave it out to match every call");
                errors.push((format!("{path}.{name}"), reason));
            }
        }
        for (path, pairs) in self.parts(path) {
            let has = |attribute| pairs.iter().any(|pair| pair.attribute == attribute);
            if !pairs.iter().any(FieldPair::is_set) {
                errors.push((path, "it has no values; add some or remove it".into()));
            } else if has(Attribute::ServiceAccount) && (has(Attribute::Principal) || has(Attribute::Namespace)) {
                errors.push((path, "it has serviceAccounts beside principals or namespaces; keep one of them".into()));
            }
        }
        for (index, when) in self.when.iter().enumerate() {
            let fault = |reason| (format!("{path}.when[{index}].key"), format!("{:?}: {reason}", when.key));
            errors.extend(key_error(&when.key).map(fault));
        }
        errors
    }

    fn has_only_http(&self) -> bool {
        let mut pairs = self.parts("").into_iter().flat_map(|(_, pairs)| pairs).peekable();
        pairs.peek().is_some() && pairs.all(|pair| pair.attribute.is_http())
    }
}

fn key_error(key: &str) -> Option<&'static str> {
    let starts = |starts: &[&str]| starts.iter().any(|start| key.starts_with(start));
    let has_name = key.split_once('[').is_some_and(|(_, name)| name.len() > 1 && name.ends_with(']'));
    match Attribute::from(key.to_owned()) {
        Attribute::Host | Attribute::Method | Attribute::Path => Some("use hosts, methods or paths of an operation"),
        Attribute::Unknown(_) if starts(&[ENVOY_METADATA]) && has_name => None,
        Attribute::Unknown(_) if starts(&["request.headers", "request.auth.claims", ENVOY_METADATA]) => {
            Some("write the name in brackets, as in request.headers[user-agent]")
        }
        Attribute::Unknown(_) if starts(&["destination.name", "destination.labels", "destination.user"]) => {
            Some("the namespace and the selector of the policy name the destination")
        }
        Attribute::Unknown(_) => Some("there is no such attribute; docs/security/authorization.md lists them"),
        _ => None,
    }
}

fn list_errors(path: &str, FieldPair { attribute, lists }: &FieldPair<'_>, action: ActionSpec) -> Vec<Fault> {
    let errors = lists.iter().filter(|(_, values)| !values.is_empty()).filter_map(|(name, values)| {
        let reason = if action == ActionSpec::Custom && (attribute.is_from_certificate() || attribute.is_from_token()) {
            format!("CUSTOM cannot test {attribute}; leave that to the provider or to a DENY policy")
        } else if *attribute == Attribute::ServiceAccount && values.len() > MAX_ACCOUNTS {
            format!("it has more than {MAX_ACCOUNTS} service accounts; use several sources")
        } else {
            return None;
        };
        Some((format!("{path}.{name}"), reason))
    });
    errors.collect()
}

fn value_faults(path: &str, pair: &FieldPair<'_>, check: fn(&Attribute, &str) -> Option<&'static str>) -> Vec<Fault> {
    let mut faults = vec![];
    for (name, values) in pair.lists {
        for (index, value) in values.iter().enumerate() {
            let fault =
                |reason| (format!("{path}.{name}[{index}]"), format!("{:?}: {reason}", format!("{value:.100}")));
            faults.extend(check(&pair.attribute, value).map(fault));
        }
    }
    faults
}

fn value_error(attribute: &Attribute, value: &str) -> Option<&'static str> {
    let pattern = match attribute.pattern(value) {
        _ if value.is_empty() => return Some("a value must not be empty"),
        _ if value.len() > MAX_VALUE_BYTES => return Some("a value has at most 4096 bytes"),
        Ok(pattern) => pattern,
        Err(reason) => return Some(reason),
    };
    let is_name = |name: &str| !name.is_empty() && !name.contains(['*', '/']);
    match attribute {
        Attribute::ServiceAccount if value.len() > MAX_ACCOUNT_BYTES || !value.splitn(2, '/').all(is_name) => {
            Some("write <account> or <namespace>/<account>, without * and in at most 320 characters")
        }
        Attribute::TrustDomain | Attribute::Cluster if value.contains('/') || pattern.has_literal_asterisk() => {
            Some("write a name without /, with at most one * at its start or end")
        }
        _ => None,
    }
}

pub(super) fn value_warning(attribute: &Attribute, value: &str) -> Option<&'static str> {
    let has_literal_asterisk = attribute.pattern(value).ok()?.has_literal_asterisk();
    match attribute {
        Attribute::Principal if value.starts_with("spiffe://") => Some("it matches nobody; remove spiffe://"),
        Attribute::Method if value != value.to_ascii_uppercase() => Some("it matches no request; use upper case"),
        Attribute::Path if value.contains('?') => Some("it matches no request, as paths have no query"),
        Attribute::Path if has_literal_asterisk => Some("only one * at the start or end is a wildcard; use {*}"),
        Attribute::Principal | Attribute::Host if has_literal_asterisk => {
            Some("it matches nothing, as only one * at the start or end is a wildcard")
        }
        _ => None,
    }
}

//! Pure: says whether Istio's AuthorizationPolicies keep a caller out of a workload, whatever it asks for.
//!
//! Such a caller was denied before the move too, so its denials are no reason to go back. This reads the policies by
//! Istio's rules and not with the mesh's compiler, because a fault of that compiler must not excuse its own denials.
//! A caller is kept out if no ALLOW rule can match it, or if a DENY rule tests only its identity.

use isthmus_access::json::{list_at, text_at};
use serde_json::Value;

use super::{
    mesh::Mesh,
    objects::{annotation, label, name_of, namespace_of},
    workload::Workload,
};

/// The fields of a source that test only the caller's identity, each with its negation.
const IDENTITY_FIELDS: [(&str, &str); 3] =
    [("principals", "notPrincipals"), ("namespaces", "notNamespaces"), ("serviceAccounts", "notServiceAccounts")];

/// The service account of a caller.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    namespace: &'a str,
    account: &'a str,
}

impl<'a> Caller<'a> {
    /// Reads a SPIFFE ID of either mesh.
    pub fn from_principal(principal: &'a str) -> Option<Self> {
        let (_, path) = principal.split_once("/ns/")?;
        let (namespace, account) = path.split_once("/sa/")?;
        Some(Self { namespace, account })
    }

    pub fn of_pod(pod: &'a Value) -> Self {
        let account = pod.pointer("/spec/serviceAccountName").and_then(Value::as_str).unwrap_or("default");
        Self { namespace: namespace_of(pod), account }
    }
}

/// What the policies of a workload say about a caller. The least is the most permissive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// No policy selects the workload, so a 403 is the application's.
    Open,
    /// The policies admit some or all of its requests.
    Guarded,
    /// The policies deny all its requests.
    Denied,
}

/// Decides for the pods with the labels of `template` in a namespace. `None` is a caller without an identity, which may
/// have lost it by the move.
pub fn of_workload(mesh: &Mesh<'_>, caller: Option<Caller<'_>>, namespace: &str, template: &Value) -> Access {
    let applies = |policy: &&Value| {
        [namespace, mesh.istio.root_namespace()].contains(&namespace_of(policy))
            && annotation(policy, "istio.io/dry-run") != Some("true")
            && selects(policy.pointer("/spec/selector/matchLabels"), template)
    };
    let mut policies: Vec<_> = mesh.objects.of_kind("AuthorizationPolicy").iter().filter(applies).collect();
    if policies.is_empty() {
        return Access::Open;
    }
    let Some(caller) = caller else { return Access::Guarded };
    // A policy with targets is for a gateway or a waypoint, which the call may not pass.
    policies
        .retain(|policy| policy.pointer("/spec/targetRef").is_none() && list_at(policy, "/spec/targetRefs").is_empty());
    let with_action = |actions: &[&str]| -> Vec<&Value> {
        policies.iter().copied().filter(|policy| actions.contains(&text_at(policy, "/spec/action"))).collect()
    };
    let names = Names::new(mesh, caller);
    let has_rule = |policies: &[&Value], test: &dyn Fn(&Value, &str) -> bool| {
        policies.iter().any(|it| list_at(it, "/spec/rules").iter().any(|rule| test(rule, namespace_of(it))))
    };
    let allowing = with_action(&["", "ALLOW"]);
    let is_not_allowed = !allowing.is_empty() && !has_rule(&allowing, &|rule, own| names.may_match(rule, own));
    let is_denied = has_rule(&with_action(&["DENY"]), &|rule, own| names.always_matches(rule, own));
    if is_not_allowed || is_denied { Access::Denied } else { Access::Guarded }
}

/// Decides for a call to a workload, or else to any workload of a Service. Both are given by namespace and name.
pub fn of_call(mesh: &Mesh<'_>, caller: Caller<'_>, workload: (&str, &str), service: (&str, &str)) -> Access {
    let in_namespace = |namespace: &str, test: &dyn Fn(&Workload<'_>) -> bool| {
        let found = mesh.workloads().filter(|it| namespace_of(it.object) == namespace && test(it));
        found.map(|it| of_workload(mesh, Some(caller), namespace, it.template)).collect::<Vec<_>>()
    };
    let mut found = in_namespace(workload.0, &|it| name_of(it.object) == workload.1);
    if let Some(service) = mesh.objects.find("Service", service.0, service.1).filter(|_| found.is_empty()) {
        found = in_namespace(namespace_of(service), &|it| serves(service, it.template));
    }
    match (found.iter().min(), found.iter().max()) {
        (Some(least), Some(most)) if least == most => *least,
        (Some(_), _) => Access::Guarded,
        (None, _) => Access::Open,
    }
}

/// Returns true if a Service selects the pods of a template.
pub fn serves(service: &Value, template: &Value) -> bool {
    service.pointer("/spec/selector").is_some_and(|selector| selects(Some(selector), template))
}

fn selects(selector: Option<&Value>, template: &Value) -> bool {
    let mut labels = selector.and_then(Value::as_object).into_iter().flatten();
    labels.all(|(key, value)| label(template, key) == value.as_str())
}

/// The names by which Istio's policies know a caller.
struct Names<'a> {
    caller: Caller<'a>,
    principals: Vec<String>,
}

impl<'a> Names<'a> {
    fn new(mesh: &Mesh<'_>, caller: Caller<'a>) -> Self {
        let config = &mesh.istio.mesh_config;
        let aliases = config.get("trustDomainAliases").and_then(Value::as_array).into_iter().flatten();
        let domains = aliases.chain(config.get("trustDomain")).filter_map(Value::as_str).chain(["cluster.local"]);
        let principal = |domain| format!("{domain}/ns/{}/sa/{}", caller.namespace, caller.account);
        Self { caller, principals: domains.map(principal).collect() }
    }

    /// Returns true if a rule of a policy in the namespace `own` matches at least some requests of the caller.
    fn may_match(&self, rule: &Value, own: &str) -> bool {
        let from = list_at(rule, "/from");
        from.is_empty() || from.iter().any(|from| self.fits(from, own))
    }

    fn always_matches(&self, rule: &Value, own: &str) -> bool {
        let is_identity =
            |key: &String| IDENTITY_FIELDS.iter().any(|(field, negation)| key == field || key == negation);
        let tests_only_identity =
            |from: &Value| from.get("source").and_then(Value::as_object).is_some_and(|it| it.keys().all(is_identity));
        let from = list_at(rule, "/from");
        list_at(rule, "/to").is_empty()
            && list_at(rule, "/when").is_empty()
            && (from.is_empty() || from.iter().any(|from| tests_only_identity(from) && self.fits(from, own)))
    }

    /// Returns true if the caller passes the tests of identity in an entry of `from`.
    fn fits(&self, from: &Value, own: &str) -> bool {
        let Caller { namespace, account } = self.caller;
        IDENTITY_FIELDS.into_iter().all(|(field, negation)| {
            let names_caller = |value: &Value| {
                let pattern = value.as_str().unwrap_or_default();
                match field {
                    "principals" => self.principals.iter().any(|principal| matches(pattern, principal)),
                    "namespaces" => matches(pattern, namespace),
                    _ => pattern.split_once('/').unwrap_or((own, pattern)) == (namespace, account),
                }
            };
            let wanted = list_at(from, &format!("/source/{field}"));
            let unwanted = list_at(from, &format!("/source/{negation}"));
            (wanted.is_empty() || wanted.iter().any(names_caller)) && !unwanted.iter().any(names_caller)
        })
    }
}

/// Matches as Istio does: exactly, or with one `*` for any text.
fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        Some((prefix, suffix)) => text.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix)),
        None => pattern == text,
    }
}

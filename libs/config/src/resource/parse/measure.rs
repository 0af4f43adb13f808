//! Measures the [`Cost`] of a document before the expensive work on it begins, and adds up the costs of a file.

use isthmus_mesh::{name::ServiceName, re2::Pattern};

use super::{node::Node, spelling::is_snake_case_of};
use crate::resource::{
    Body,
    cost::{Cost, MAX_FILE_BYTES},
    gateway_api::Spec,
    istio::MESH,
};

/// What each value, list and mapping counts as, beside its text.
const BYTES_PER_VALUE: usize = 64;
/// What a call of `matches` in CEL counts as: half of the most that its expression may compile to.
const BYTES_PER_CEL_MATCH: usize = 128 << 10;
/// The hosts that a wildcard for the Services of a cluster counts as.
const HOSTS_PER_WILDCARD: usize = 256;
/// The hosts that a wildcard for the Services of one namespace counts as. A platform may have one for each namespace.
const HOSTS_PER_NAMESPACE: usize = 32;
/// The most size of a file's objects for each byte of its text. Without aliases, the densest YAML has 33. So many short
/// files cost no more than a long one.
const MAX_GROWTH: usize = 64;
/// The size that aliases may give a file, however short it is.
const SIZE_OF_ANY_FILE: usize = 256 << 10;

/// Returns the size of an object. Of what `kubectl get` prints, the parts that only the API server writes do not count.
pub(super) fn size(root: &Node<'_>) -> usize {
    let unread = [root.get("status"), root.at(&["metadata", "managedFields"])];
    size_of_tree(root) - unread.into_iter().flatten().map(size_of_tree).sum::<usize>()
}

fn size_of_tree(node: &Node<'_>) -> usize {
    let own = BYTES_PER_VALUE + node.key.len() + node.text().map_or(0, str::len);
    own + node.children().iter().map(size_of_tree).sum::<usize>()
}

/// Returns the cost of the regular expressions of an object. It stops counting once that is above `limit`.
pub(super) fn pattern_bytes(kind: &str, root: &Node<'_>, limit: usize) -> usize {
    let mut total = 0;
    let mut rest = Vec::from_iter(root.get("spec"));
    while let Some(node) = rest.pop().filter(|_| total <= limit) {
        let of_fields = |names: &[&str]| -> usize {
            names
                .iter()
                .filter_map(|name| node.children().iter().find(|field| is_field(&field.key, name))?.text())
                .map(Pattern::cost)
                .sum()
        };
        total += match kind {
            "Telemetry" => node.text().map_or(0, |text| text.matches("matches").count() * BYTES_PER_CEL_MATCH),
            "HTTPRoute" | "GRPCRoute" if node.text_at(&["type"]) == Some("RegularExpression") => {
                of_fields(&["value", "service", "method"])
            }
            "VirtualService" if is_field(&node.key, "uriRegexRewrite") => of_fields(&["match"]),
            "VirtualService" | "RateLimit" | "EnvoyFilter" if is_field(&node.key, "regex") => {
                node.text().map_or(0, Pattern::cost)
            }
            _ => 0,
        };
        rest.extend(node.children());
    }
    total
}

fn is_field(written: &str, name: &str) -> bool {
    written == name || is_snake_case_of(written, name)
}

/// Returns the size of the further copies that the compiler makes of an object.
pub(super) fn size_of_copies(body: &Body, namespace: &str, root: &Node<'_>) -> usize {
    let fields = root.get("spec").into_iter().flat_map(Node::children);
    let copied = fields.filter(|field| !matches!(&*field.key, "hosts" | "hostnames" | "parentRefs"));
    match copies(body, namespace) {
        0 | 1 => 0,
        copies => copied.map(size_of_tree).sum::<usize>().saturating_mul(copies - 1),
    }
}

/// Returns how often the compiler copies the routes or settings of an object.
pub(crate) fn copies(body: &Body, namespace: &str) -> usize {
    match body {
        // The routes of a gateway have a limit of their own.
        Body::VirtualService(spec) if spec.is_bound_to(MESH, namespace) => {
            spec.hosts.iter().filter(|host| *host != "*").map(|host| hosts_behind(host)).sum()
        }
        Body::DestinationRule(spec) => hosts_behind(&spec.host),
        Body::ServiceEntry(spec) => spec.hosts.len(),
        Body::GatewayApi(Spec::Route(_, spec)) => spec.hostnames.len().max(1) * spec.parent_refs.len(),
        _ => 1,
    }
}

fn hosts_behind(host: &str) -> usize {
    let Some(suffix) = host.strip_prefix('*').map(str::to_ascii_lowercase) else { return 1 };
    // The names of a Service end with the cluster's own domain too.
    if ServiceName::new("any", "any").is_ok_and(|any| any.hosts().iter().any(|host| host.ends_with(&suffix))) {
        HOSTS_PER_WILDCARD
    } else if suffix.contains(".svc.") {
        HOSTS_PER_NAMESPACE
    } else {
        1
    }
}

/// The cost of the documents of a file so far.
pub(super) struct FileBudget {
    spent: Cost,
    limit: Cost,
    /// The [`size`] of the documents, which lacks the copies that the compiler makes.
    size: usize,
    max_size: usize,
}

impl FileBudget {
    /// Creates the budget of a text. A text that is longer than a file may be, such as the output of `kubectl get` for a
    /// whole cluster, gets the budget of as many files as it would fill.
    pub(super) fn for_length(length: usize) -> Self {
        let further_files = 1..length.div_ceil(MAX_FILE_BYTES);
        Self {
            spent: Cost::default(),
            limit: further_files.fold(Cost::FILE_LIMIT, |limit, _| limit + Cost::FILE_LIMIT),
            size: 0,
            max_size: length.saturating_mul(MAX_GROWTH).max(SIZE_OF_ANY_FILE),
        }
    }

    /// Adds the cost and the [`size`] of a document. Returns the reason if the file is above a limit with it.
    pub(super) fn charge(&mut self, cost: Cost, size: usize) -> Option<String> {
        self.spent = self.spent + cost;
        self.size = self.size.saturating_add(size);
        let by_aliases = || format!("{MAX_GROWTH} times its length once aliases are written out; use fewer aliases");
        let excess = self.spent.excess_over(self.limit).or_else(|| (self.size > self.max_size).then(by_aliases))?;
        Some(format!("the rest of the file is not read, because its objects exceed {excess}"))
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.spent.bytes > self.limit.bytes
            || self.spent.pattern_bytes > self.limit.pattern_bytes
            || self.size > self.max_size
    }
}

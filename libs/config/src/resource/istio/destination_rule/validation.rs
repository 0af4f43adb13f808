//! What makes a DestinationRule invalid beyond the types of its fields.

use isthmus_mesh::model::ClientTlsMode;

use super::{
    ClientTlsSettings, ConsistentHash, CookieAttribute, DestinationRuleSpec, HttpCookie, LoadBalancer,
    LocalityLbSetting, TrafficPolicy,
};

/// Limit of the subsets, and of the entries of each list of a locality setting.
const MAX_ENTRIES: usize = 256;
/// Limit of the combinations of a subset's policy and a port's. Each is compiled to a policy of its own.
const MAX_POLICIES: usize = 4096;
/// Istio's limit of a Maglev table.
const MAX_TABLE_SIZE: u32 = 5_000_011;

/// The errors so far, each with the path of its field.
struct Errors {
    all: Vec<(String, String)>,
    /// The path of the policy that is being checked.
    parent: String,
}

impl DestinationRuleSpec {
    /// Returns the path and the reason of each error.
    #[must_use]
    pub fn validation_errors(&self) -> Vec<(String, String)> {
        let mut errors = Errors { all: vec![], parent: "spec".into() };
        errors.limit(self.subsets.len(), "subsets");
        for (index, to) in self.export_to.iter().enumerate() {
            let is_valid = [".", "*", "~"].contains(&to.as_str()) || is_made_of(to, "-");
            errors.require(is_valid, &format!("exportTo[{index}]"), "must be a namespace, \".\" or \"*\"");
        }
        let policies = self.policies();
        let of_subsets = self.subsets.iter().filter(|subset| subset.traffic_policy.is_some()).count();
        let of_ports = self.traffic_policy.as_ref().map_or(0, |policy| policy.port_level_settings.len());
        let reason = format!("subsets and ports combine to more than {MAX_POLICIES} policies; set fewer");
        errors.require(policies.len() + of_subsets * of_ports <= MAX_POLICIES, "trafficPolicy", &reason);
        for (path, policy) in policies {
            errors.parent = path;
            errors.policy(&policy);
        }
        errors.all
    }
}

impl Errors {
    fn require(&mut self, holds: bool, field: &str, reason: &str) {
        if !holds {
            self.all.push((format!("{}.{field}", self.parent), reason.to_owned()));
        }
    }

    fn limit(&mut self, entries: usize, field: &str) {
        self.require(
            entries <= MAX_ENTRIES,
            field,
            &format!("has {entries} entries; at most {MAX_ENTRIES} are allowed"),
        );
    }

    fn percent(&mut self, value: Option<impl Into<f64>>, field: &str) {
        self.require(value.is_none_or(|value| (0.0..=100.0).contains(&value.into())), field, "must be from 0 to 100");
    }

    fn policy(&mut self, policy: &TrafficPolicy) {
        policy.load_balancer.iter().for_each(|balancer| self.load_balancer(balancer));
        policy.tls.iter().for_each(|tls| self.tls(tls));
        self.percent(policy.retry_budget.as_ref().and_then(|budget| budget.percent), "retryBudget.percent");
        if let Some(outlier) = &policy.outlier_detection {
            self.percent(Some(outlier.max_ejection_percent), "outlierDetection.maxEjectionPercent");
            self.percent(Some(outlier.min_health_percent), "outlierDetection.minHealthPercent");
            self.percent(outlier.failure_percentage_threshold, "outlierDetection.failurePercentageThreshold");
            let (statuses, field) =
                (&outlier.outlier_detection_http_error_codes, "outlierDetection.outlierDetectionHttpErrorCodes");
            self.limit(statuses.len(), field);
            self.require(statuses.iter().all(|status| (100..600).contains(status)), field, "must be from 100 to 599");
            self.require(
                outlier.split_external_local_origin_errors || outlier.consecutive_local_origin_failures < Some(1),
                "outlierDetection.consecutiveLocalOriginFailures",
                "counts only with splitExternalLocalOriginErrors: true; set that too",
            );
        }
        if let Some(tunnel) = &policy.tunnel {
            let is_known = matches!(tunnel.protocol.as_str(), "" | "CONNECT" | "POST");
            self.require(is_known, "tunnel.protocol", "must be CONNECT or POST");
            self.require(is_made_of(&tunnel.target_host, "-.:"), "tunnel.targetHost", "must be a name or an address");
            self.require(tunnel.target_port > 0, "tunnel.targetPort", "must be from 1 to 65535");
        }
        for (index, settings) in policy.port_level_settings.iter().enumerate() {
            let field = format!("portLevelSettings[{index}]");
            self.require(settings.port.is_some(), &field, "names no port; add port: {number: ...}");
        }
    }

    fn tls(&mut self, tls: &ClientTlsSettings) {
        let files = [&tls.client_certificate, &tls.private_key, &tls.ca_certificates, &tls.ca_crl];
        let has_secret = !tls.credential_name.is_empty();
        let is_mixed = has_secret && files.iter().any(|file| !file.is_empty());
        self.require(!is_mixed, "tls.credentialName", "a Secret and files exclude each other; set one of them");
        let has_identity = has_secret || !tls.client_certificate.is_empty() && !tls.private_key.is_empty();
        let reason = "MUTUAL needs credentialName, or clientCertificate and privateKey; ISTIO_MUTUAL uses the mesh's";
        self.require(tls.mode != ClientTlsMode::Mutual || has_identity, "tls.mode", reason);
    }

    fn load_balancer(&mut self, balancer: &LoadBalancer) {
        let is_one = balancer.simple.is_none() || balancer.consistent_hash.is_none();
        self.require(is_one, "loadBalancer.simple", "simple and consistentHash exclude each other; set one of them");
        balancer.consistent_hash.iter().for_each(|hash| self.hash(hash));
        balancer.locality_lb_setting.iter().for_each(|setting| self.locality(setting));
        if let Some(warmup) = &balancer.warmup {
            let reason = "warmup and warmupDurationSecs exclude each other; set one of them";
            self.require(balancer.warmup_duration_secs.is_none(), "loadBalancer.warmupDurationSecs", reason);
            self.percent(warmup.minimum_percent, "loadBalancer.warmup.minimumPercent");
            let is_positive = warmup.aggression.is_none_or(|value| value > 0.0 && value.is_finite());
            self.require(is_positive, "loadBalancer.warmup.aggression", "must be a number greater than 0");
        }
    }

    fn hash(&mut self, hash: &ConsistentHash) {
        let field = "loadBalancer.consistentHash";
        let named = hash.http_header_name.iter().chain(&hash.http_query_parameter_name).count();
        let keys = named + usize::from(hash.http_cookie.is_some()) + usize::from(hash.use_source_ip);
        let reason = "has several keys; set one of httpHeaderName, httpCookie, useSourceIp and httpQueryParameterName";
        self.require(keys <= 1, field, reason);
        let is_one = hash.ring_hash.is_none() || hash.maglev.is_none();
        self.require(is_one, field, "ringHash and maglev exclude each other; set one of them");
        let size = hash.maglev.as_ref().map_or(0, |maglev| maglev.table_size);
        let is_prime = (2..=MAX_TABLE_SIZE).contains(&size) && !(2..=size.isqrt()).any(|n| size.is_multiple_of(n));
        let reason = format!("must be a prime of at most {MAX_TABLE_SIZE}, such as 65537");
        self.require(size == 0 || is_prime, &format!("{field}.maglev.tableSize"), &reason);
        let reason = "needs a name without spaces, ';' and '='; path and attributes must be printable ASCII";
        self.require(hash.http_cookie.as_ref().is_none_or(is_cookie), &format!("{field}.httpCookie"), reason);
    }

    fn locality(&mut self, setting: &LocalityLbSetting) {
        let path = "loadBalancer.localityLbSetting";
        let LocalityLbSetting { distribute, failover, failover_priority, .. } = setting;
        self.limit(distribute.len().max(failover.len()).max(failover_priority.len()), path);
        let is_one = distribute.is_empty() || failover.is_empty();
        self.require(is_one, path, "distribute and failover exclude each other; set one of them");
        for (index, entry) in distribute.iter().enumerate() {
            let field = format!("{path}.distribute[{index}]");
            let sum: u64 = entry.to.values().copied().map(u64::from).sum();
            let reason = format!("the weights must be at least 1 each and sum to 100; they sum to {sum}");
            self.require(sum == 100 && entry.to.values().all(|weight| *weight > 0), &format!("{field}.to"), &reason);
            for locality in entry.to.keys().chain([&entry.from]) {
                let reason = format!("{locality:?} is not a locality; write region/zone/subzone, or end it with *");
                self.require(is_locality(locality), &field, &reason);
            }
        }
        for (index, entry) in failover.iter().enumerate() {
            let is_valid =
                entry.from != entry.to && ![&entry.from, &entry.to].iter().any(|one| one.contains(['/', '*']));
            let reason = "from and to must be two different regions, without zones and wildcards";
            self.require(is_valid, &format!("{path}.failover[{index}]"), reason);
        }
    }
}

/// Returns true if the text has letters, digits and these others, and is not empty.
fn is_made_of(text: &str, others: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

/// Returns true if the cookie can be written in `Set-Cookie` and found again. As in Envoy, a path may go on with further
/// attributes, as in `/; SameSite=None`.
fn is_cookie(cookie: &HttpCookie) -> bool {
    let is_printable = |text: &str| text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    let is_attribute =
        |one: &CookieAttribute| !one.name.is_empty() && is_printable(&one.name) && is_printable(&one.value);
    !cookie.name.is_empty()
        && cookie.name.bytes().all(|byte| byte.is_ascii_graphic() && !b";=".contains(&byte))
        && is_printable(&cookie.path)
        && cookie.attributes.iter().all(is_attribute)
}

/// Istio also takes a wildcard at the end of a name. That matches nothing, which a finding says.
fn is_locality(text: &str) -> bool {
    let is_name = |part: &str| !part.is_empty() && !part.contains('*');
    let start = text.trim_end_matches("/*");
    start == "*" || start.strip_suffix('*').unwrap_or(start).split('/').all(is_name)
}

//! Compiles the policies of a bound ServiceEntry without workloads. They travel with its hosts, to every proxy.

use isthmus_mesh::{
    json_size::json_size,
    jwt::{JwtRule, KeyMaterial, KeySource, parse_key_set},
    model::{HostPolicies, security::authorization::AuthorizationPolicy},
};

use crate::{
    compile::{
        authorization,
        finding::{Finding, Kind},
        inputs::located::Located,
        waypoints::binding::Binding,
    },
    resource::{Body, istio::security::SecuritySpec},
};

/// Bytes of the policies of one entry.
const MAX_BYTES: usize = 64 << 10;
/// Bytes of those in all definitions of a host, which proxies get in one message.
pub(super) const MAX_BYTES_OF_HOST: usize = 4 << 20;

/// Returns the policies, or why clients cannot enforce them.
pub(super) fn policies(binding: &Binding) -> Result<HostPolicies, String> {
    let Body::ServiceEntry(entry) = &binding.located.object.body else { return Err("it selects no workloads".into()) };
    let mut all =
        HostPolicies { ports: entry.ports.iter().map(|port| port.number).collect(), ..HostPolicies::default() };
    for located in binding.waypoint.policies.iter().chain(&binding.policies) {
        let Body::Security(spec) = &located.object.body else { continue };
        match spec {
            SecuritySpec::Authorization(spec) => {
                all.authorization.push(authorization::policy(&located.object.metadata, spec))
            }
            SecuritySpec::Request(spec) if spec.rules().iter().any(has_secret) => {
                return Err(format!(
                    "the keys of {} may have a secret, which clients must not get",
                    located.describe()
                ));
            }
            SecuritySpec::Request(spec) => all.jwt.extend(spec.rules()),
            SecuritySpec::Invalid(..) => all.authorization.extend(authorization::replacement(located)),
            SecuritySpec::Peer(_) => {}
        }
    }
    if json_size(&all) > MAX_BYTES {
        return Err(format!("its policies exceed {} KiB", MAX_BYTES >> 10));
    }
    Ok(all)
}

/// Returns the denial that stands for policies beyond [`MAX_BYTES_OF_HOST`], and reports it at an entry of the namespace.
pub(super) fn too_large(namespace: &str, objects: &[Located], findings: &mut Vec<Finding>) -> Vec<HostPolicies> {
    let entry =
        objects.iter().find(|one| one.namespace() == namespace && matches!(one.object.body, Body::ServiceEntry(_)));
    let reason = format!(
        "its calls are denied, because the policies of all entries for the host exceed {} MiB; use fewer entries",
        MAX_BYTES_OF_HOST >> 20
    );
    findings.extend(entry.map(|entry| entry.finding(Kind::Invalid, "spec.hosts", reason)));
    let authorization = vec![AuthorizationPolicy::deny_all(namespace, "waypoint-policies-too-large")];
    vec![HostPolicies { authorization, ..HostPolicies::default() }]
}

fn has_secret(rule: &JwtRule) -> bool {
    match &rule.keys {
        KeySource::Jwks(json) => !parse_key_set(json.as_bytes())
            .is_ok_and(|keys| keys.iter().all(|key| !matches!(key.material, KeyMaterial::Hmac(_)))),
        KeySource::JwksUri(url) | KeySource::Discovery(url) => url.contains('?'),
    }
}

//! Calls for tests, written as words. The tests of `isthmus-config` include this file too.

use std::{collections::BTreeMap, sync::Arc};

use super::{AddressDoubts, Call, Claims, Doubt, RequestHead, Source, TrustDomains};

pub(super) fn domains(aliases: &[&str]) -> TrustDomains {
    let aliases = aliases.iter().map(ToString::to_string).collect();
    TrustDomains { mesh: "mesh".parse().unwrap(), cluster: "east".parse().unwrap(), aliases }
}

/// Makes a call of words such as `path=/a`. Names that begin with `x` are headers, and `tcp=` makes it a connection.
/// `ip?=` and `remote?=` are doubts, with an address or `any`. `istio=` makes Istio the issuer of the peer's certificate.
pub(super) fn with_call<T>(words: &str, use_call: impl FnOnce(&Call<'_>) -> T) -> T {
    let pairs = words.split(' ').filter_map(|word| word.split_once('='));
    let get = |name| pairs.clone().find(|(own, _)| *own == name).map(|(_, value)| value);
    let lines = pairs.clone().filter(|(name, _)| name.starts_with(['x', 'X']));
    let headers = &lines.map(|(name, value)| (name.to_owned(), value.to_owned())).collect::<Vec<_>>();
    let [method, authority, target] =
        [("method", "GET"), ("host", "a"), ("path", "/")].map(|(name, default)| get(name).unwrap_or(default));
    let port = get("port").map_or(80, |port| port.parse().unwrap());
    let source = Source { namespace: "shop", labels: &BTreeMap::new() };
    let head = RequestHead { scheme: "http", method, authority, target, port, headers, source };
    let peer = get("peer").map(|peer| format!("spiffe://{peer}").parse().unwrap());
    let token = |json| Claims::new(serde_json::from_str(json).unwrap(), &["a.words".into()]);
    let claims = get("jwt").map(token);
    let further_claims = &Vec::from_iter(get("jwt2").map(token).map(Arc::new));
    let doubt = |name| get(name).map_or(Doubt::None, |text| text.parse().map_or(Doubt::Any, Doubt::Named));
    let doubts = AddressDoubts { source: doubt("ip?"), remote: doubt("remote?") };
    let [source_ip, remote_ip, destination_ip] = ["ip", "remote", "to"].map(|name| get(name)?.parse().ok());
    let peer = peer.as_ref();
    let claims = claims.as_ref();
    let http = get("tcp").is_none().then_some(&head);
    let sni = get("sni");
    let is_from_istio = get("istio").is_some();
    use_call(&Call {
        peer,
        is_from_istio,
        source_ip,
        remote_ip,
        doubts,
        destination_ip,
        port,
        sni,
        http,
        claims,
        further_claims,
    })
}

//! Tests of the zone `clusterset.local` in the cluster's DNS.

use super::*;
use crate::dns_zone;

#[test]
fn control_may_write_only_the_config_map_that_its_configuration_names() {
    let settings = ["enabled=true", "namespace=dns", "configMap=coredns-custom", "key=isthmus.server"]
        .map(|text| format!("dns.coredns.{text}"));
    let objects = render(&[]);
    assert_eq!(dns_zone::configured(&find(&objects, "ConfigMap", "isthmus").document), None);
    let objects = render(&settings.each_ref().map(String::as_str));
    let config = dns_zone::configured(&find(&objects, "ConfigMap", "isthmus").document).unwrap();
    assert_eq!(config.reference().to_string(), "ConfigMap dns/coredns-custom");
    assert_eq!(config.key, "isthmus.server");
    let role = find(&objects, "Role", "isthmus-control-coredns");
    assert_eq!(role.reference.namespace.as_deref(), Some("dns"));
    assert_eq!(role.document["rules"][0]["resourceNames"], json!(["coredns-custom"]));
    assert_eq!(role.document["rules"][1]["verbs"], json!(["get"]));
}

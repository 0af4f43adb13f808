//! Pure: recognises the clouds whose default load balancer does not carry UDP and TCP on one port, and knows the exposure
//! of the gateways that works there. It follows the clouds' documentation (docs/start/install-kubernetes.md).

use isthmus_access::json::text_at;
use isthmus_chart::settings::Setting;
use serde_json::Value;

/// The setting that says how other clusters reach the gateways.
pub const EXPOSURE: &str = "gateway.exposure";
/// Whoever sets one of these has a certain load balancer in mind, which another exposure might not give.
const LOAD_BALANCER_SETTINGS: [&str; 4] = [
    "gateway.addresses",
    "gateway.service.annotations",
    "gateway.service.loadBalancerClass",
    "gateway.service.loadBalancerIP",
];

/// A cloud on which the chart's default exposure does not work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    /// EKS, or another cluster on EC2.
    Aws,
    /// GKE, or another cluster on Compute Engine.
    Google,
}

impl Cloud {
    /// Returns the cloud by the `providerID` of the nodes. `None`: nothing speaks against the default exposure.
    pub fn of(nodes: &[Value]) -> Option<Self> {
        nodes.iter().find_map(|node| match text_at(node, "/spec/providerID").split_once("://")?.0 {
            "aws" => Some(Self::Aws),
            "gce" => Some(Self::Google),
            _ => None,
        })
    }

    /// Returns the exposure that works with each of the cloud's load balancer controllers.
    pub fn exposure(self) -> &'static str {
        match self {
            Self::Aws => "LoadBalancerTcp",
            Self::Google => "LoadBalancerPerProtocol",
        }
    }

    /// Says why the default exposure does not work.
    pub fn limitation(self) -> &'static str {
        match self {
            Self::Aws => "the load balancers of AWS do not carry UDP and TCP on one port by default",
            Self::Google => "the load balancers of Google Cloud do not carry UDP and TCP on one port by default",
        }
    }

    /// Names the values that work.
    pub fn remedy(self) -> String {
        let more = match self {
            Self::Aws => {
                "the AWS Load Balancer Controller also needs service.beta.kubernetes.io/aws-load-balancer-scheme: \
                 internet-facing in gateway.service.annotations for a public address"
            }
            Self::Google => "from GKE 1.34.1, new clusters can have one Service for both",
        };
        format!("set {EXPOSURE}={}; {more} (see docs/start/install-kubernetes.md)", self.exposure())
    }

    /// Returns the setting that an installation adds to those of its user. `None` if these decide the load balancer.
    pub fn default_setting(self, given: &[Setting]) -> Option<Setting> {
        let decides =
            |setting: &Setting| setting.name() == EXPOSURE || LOAD_BALANCER_SETTINGS.contains(&setting.name());
        (!given.iter().any(decides)).then(|| Setting::from_value(EXPOSURE, &self.exposure().into()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_provider_id_of_a_node_names_the_cloud() {
        let cloud = |id: &str| Cloud::of(&[json!({}), json!({ "spec": { "providerID": id } })]);
        assert_eq!(cloud("aws:///us-east-1a/i-0123"), Some(Cloud::Aws));
        assert_eq!(cloud("gce://project/us-east1-b/node"), Some(Cloud::Google));
        assert_eq!(["azure:///subscriptions/a", "k3s://aws", ""].map(cloud), [None; 3]);
    }

    #[test]
    fn an_exposure_is_chosen_unless_the_user_has_configured_the_load_balancer() {
        for cloud in [Cloud::Aws, Cloud::Google] {
            let chosen = |given: &str| cloud.default_setting(&[given.parse().unwrap()]);
            let valid: Setting = format!("gateway.exposure={}", cloud.exposure()).parse().unwrap();
            assert_eq!(chosen("gateway.replicas=3"), Some(valid));
            for given in ["gateway.exposure=LoadBalancer", "gateway.service.annotations.a=b", "gateway.addresses=a:1"] {
                assert_eq!(chosen(given), None, "{given}");
            }
        }
    }
}

//! What the files of a machine's cluster have in place of the settings of the demo.

use serde_json::{Map, Value, json};

use crate::plan::{ClusterPlan, host::HostPlan, process::Role};

/// The file in the cluster's configuration with [`mesh_cluster`].
pub(super) const CLUSTER_FILE: &str = "isthmus-host.yaml";

/// Changes the configuration of a process.
pub(super) fn adapt(host: &HostPlan, role: Role, config: &mut Map<String, Value>) {
    let advertised: Vec<_> = host.advertise.iter().map(ToString::to_string).collect();
    match role {
        Role::Control => {
            config.insert("advertise_gateways".into(), json!({ "udp": advertised, "tcp": advertised }));
        }
        Role::Federation => {
            config.insert("advertise".into(), json!(advertised));
            config.insert("learner".into(), json!(!host.vote));
            config.remove("timing");
        }
        Role::Gateway => {
            // There is no second gateway to which streams could move. They wait for the next process of this gateway.
            config.insert("drain_deadline_seconds".into(), json!(1));
            config.insert("transit".into(), json!(host.transit));
            config.insert("listen".into(), json!(host.advertise.as_ref().map(|public| public.listen_address())));
        }
        Role::Proxy => {
            config.insert("access_log".into(), json!({ "format": "off" }));
        }
        Role::App => {}
    }
}

/// Returns the object with which the cluster tells the federation's leader whether it accepts a vote.
pub(super) fn mesh_cluster(host: &HostPlan, cluster: &ClusterPlan) -> Value {
    json!({
        "apiVersion": "isthmus.dev/v1alpha1",
        "kind": "MeshCluster",
        // In a namespace of its own, it adds to a MeshCluster of the user and does not replace that.
        "metadata": { "name": cluster.name, "namespace": "isthmus-host" },
        "spec": { "properties": { "voter.isthmus.dev": host.vote.to_string() } },
    })
}

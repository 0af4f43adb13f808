//! Reports a withdrawn block of CoreDNS as a problem of the cluster. Each replica reads the ConfigMap itself, because any
//! of them may answer `isthmus status`.

use std::time::Duration;

use isthmus_dashboard::{api::overview::ProblemKind, summary::internal::ClusterProblem};
use isthmus_kubernetes::{
    Client,
    coredns::{CorednsConfig, Stage, WITHDRAWN, files::Files},
    kubectl::dynamic::DynamicClient,
};
use isthmus_mesh::name::ClusterName;
use isthmus_runtime::drain::Drain;

use crate::reconciler::{Handle, Message};

const INTERVAL: Duration = Duration::from_secs(10);

/// Follows the block until the drain.
pub(super) async fn report(
    client: Client,
    config: CorednsConfig,
    cluster: ClusterName,
    reconciler: Handle,
    drain: Drain,
) {
    let objects = DynamicClient::new(client, "isthmus");
    let reference = config.reference();
    while let Some(result) = drain.unless_draining(objects.find(&reference)).await {
        // After an error the last report stays. The leader logs why the ConfigMap cannot be read.
        if let Ok(config_map) = result {
            let is_withdrawn = Files::new(&config, config_map.as_slice()).stage() == Some(Stage::Withdrawn);
            let problem = is_withdrawn.then(|| ClusterProblem {
                kind: ProblemKind::Degraded,
                cluster: Some(cluster.to_string()),
                service: None,
                text: format!("{cluster}: {WITHDRAWN}"),
                remedy: config.withdrawal_remedy(),
            });
            reconciler.tell(Message::DnsProblem(problem)).await;
        }
        if drain.unless_draining(tokio::time::sleep(INTERVAL)).await.is_none() {
            return;
        }
    }
}

//! Asks a bounded number of nodes for their ambient pods, and for the certificates of some of those pods.

use futures_util::{StreamExt, stream};
use isthmus_access::{
    ambient::{
        generation::{self, name_of},
        locate,
    },
    json::full_name,
};
use isthmus_kubernetes::Client;

use crate::{
    ambient::{Ambient, Survey},
    certificates::{MAX_SIDECARS, PodCertificates},
};

/// Generations or pods that are asked at the same time.
const CONCURRENCY: usize = 8;

/// Asks the generations of the nodes that need a look most.
pub(super) async fn survey(client: &Client, ambient: &Ambient<'_>) -> Survey {
    let answers = stream::iter(ambient.generations_to_ask())
        .map(async |pod| (name_of(pod).to_owned(), generation::ask(client, pod).await));
    answers.buffer_unordered(CONCURRENCY).collect().await
}

/// Returns the certificates of some ambient pods. A pod that no proxy serves is left out, because that is a finding of its own.
pub(super) async fn certificates(client: &Client, ambient: &Ambient<'_>) -> Vec<PodCertificates> {
    let of_pods = stream::iter(ambient.running_pods().take(MAX_SIDECARS)).map(async |pod| {
        let port = locate::admin_port(client, pod, ambient.generations_of(pod)).await.ok()?;
        Some(PodCertificates { pod: full_name(pod), rows: port.get_json("/certificates").await.ok() })
    });
    let of_pods: Vec<_> = of_pods.buffered(CONCURRENCY).collect().await;
    of_pods.into_iter().flatten().collect()
}

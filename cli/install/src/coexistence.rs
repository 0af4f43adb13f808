//! What an installation has to know next to a running Istio.

use anyhow::{Result, bail};
use isthmus_kubernetes::kubectl::reference::ObjectKind;

use crate::{cluster::KubernetesCluster, release::Release};

/// Why a sidecar cannot have Istio's names while istio-cni runs.
pub const NAMES_BESIDE_CNI: &str = "injection.proxy.istioNames: istio-cni would write its rules into pods with these \
                                    names; set injection.proxy.istioNames=false until Istio is removed";

/// Refuses Istio's names for the sidecar while istio-cni runs. With Helm, the chart looks that up itself.
pub async fn check_istio_cni(cluster: &KubernetesCluster, release: &Release) -> Result<()> {
    if !(release.is_on("istio.coexist") && release.is_on("injection.proxy.istioNames")) {
        return Ok(());
    }
    let kind = ObjectKind::new("apps/v1", "DaemonSet");
    match cluster.objects.list(&kind, None, "k8s-app=istio-cni-node").await {
        Ok(found) if !found.is_empty() => bail!(NAMES_BESIDE_CNI),
        // An installation needs no permission to list the DaemonSets of other namespaces.
        Err(error) if error.code != Some(403) => Err(error.into()),
        _ => Ok(()),
    }
}

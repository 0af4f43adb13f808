//! Pure: the remedy for a pod whose image cannot be pulled. Its container has never started, so there is no log to read.

use isthmus_output::list::join_some;
use serde_json::Value;

use crate::objects::{container_statuses, namespace_of, spec_of, waiting_reason};

/// Returns `None` unless a container of the pod waits for its image.
pub fn remedy(pod: &Value) -> Option<String> {
    // The kubelet has several such reasons: ErrImagePull, ImagePullBackOff, InvalidImageName and others.
    let waiting = container_statuses(pod).into_iter().find(|status| waiting_reason(status).contains("Image"))?;
    let namespace = namespace_of(pod);
    let secrets: Vec<_> = spec_of(pod).image_pull_secrets.into_iter().flatten().map(|secret| secret.name).collect();
    let login = if secrets.is_empty() {
        format!("create a pull Secret in {namespace}, name it in image.pullSecrets, and recreate the pod")
    } else {
        format!("the pull Secret {} must exist in {namespace}, with a valid password", join_some(&secrets))
    };
    Some(format!("check that the node can pull {}; for a private registry, {login}", waiting.image))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_remedy_names_the_secret_and_its_namespace() {
        let status = json!({ "image": "mesh:1", "state": { "waiting": { "reason": "ErrImagePull" } } });
        let mut pod = json!({ "metadata": { "namespace": "shop" }, "status": { "containerStatuses": [status] } });
        assert!(remedy(&pod).unwrap().contains("name it in image.pullSecrets"));
        pod["spec"] = json!({ "imagePullSecrets": [{ "name": "login" }] });
        assert!(remedy(&pod).unwrap().contains("Secret login must exist in shop"));
    }
}

//! Pure: the remedy for a pod whose image cannot be pulled. Its container has never started, so there is no log to read.

use isthmus_access::json::{list_at, text_at};
use isthmus_output::list::join_some;
use serde_json::Value;

/// Returns `None` unless a container of the pod waits for its image.
pub fn remedy(pod: &Value) -> Option<String> {
    let mut statuses =
        list_at(pod, "/status/initContainerStatuses").iter().chain(list_at(pod, "/status/containerStatuses"));
    // The kubelet has several such reasons: ErrImagePull, ImagePullBackOff, InvalidImageName and others.
    let waiting = statuses.find(|status| text_at(status, "/state/waiting/reason").contains("Image"))?;
    let namespace = text_at(pod, "/metadata/namespace");
    let secrets: Vec<_> =
        list_at(pod, "/spec/imagePullSecrets").iter().map(|secret| text_at(secret, "/name").to_owned()).collect();
    let login = if secrets.is_empty() {
        format!("create a pull Secret in {namespace}, name it in image.pullSecrets, and recreate the pod")
    } else {
        format!("the pull Secret {} must exist in {namespace}, with a valid password", join_some(&secrets))
    };
    Some(format!("check that the node can pull {}; for a private registry, {login}", text_at(waiting, "/image")))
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

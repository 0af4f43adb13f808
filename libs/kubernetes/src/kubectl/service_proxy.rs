//! Sends requests to one port of a Service through the API server. RBAC can grant that for a single port, whereas port
//! forwarding reaches all ports of a pod.

use http::{Request, Response};
use kube::{Client, client::Body};

/// Sends a request to `service`, which is `scheme:name:port`.
///
/// # Errors
/// Fails if the API server cannot be reached. Its refusals are responses.
pub async fn send(
    client: &Client,
    namespace: &str,
    service: &str,
    mut request: Request<Vec<u8>>,
) -> Result<Response<Body>, kube::Error> {
    let uri = format!("/api/v1/namespaces/{namespace}/services/{service}/proxy{}", request.uri());
    *request.uri_mut() = http::Uri::try_from(uri).map_err(|error| kube::Error::HttpError(error.into()))?;
    client.send(request.map(Body::from)).await
}

//! Counts the requests of this process to API servers. A test compares the permissions of control with the requests it
//! really makes, and operators see which process causes how much load.
//!
//! Labels use the terms of Kubernetes' authorization: a GET is a `get`, `list` or `watch`, depending on the path and
//! the query. Requests for non-resource paths such as `/version` are not counted.

use std::{
    pin::Pin,
    sync::LazyLock,
    task::{Context, Poll},
};

use http::{Method, Request, Response, Uri};
use isthmus_runtime::metrics::{self, Registry, metric_catalog, prometheus::IntCounterVec};
use tower::{Layer, Service};

metric_catalog! {
    /// Requests to the API server, in the terms of RBAC. The code is `none` without a response.
    KUBERNETES_REQUESTS: IntCounterVec =
        "isthmus_kubernetes_requests_total" { verb, group, resource, subresource, code };
}

/// Shared by all clients of the process.
static REQUESTS: LazyLock<Option<IntCounterVec>> = LazyLock::new(|| {
    // The metric's name and labels are valid; a test in this file registers them.
    KUBERNETES_REQUESTS.create().ok()
});

/// Adds the counters to the metrics of a role.
///
/// # Errors
/// Fails if the metric is registered already.
pub fn register(registry: &Registry) -> Result<(), metrics::Error> {
    REQUESTS.as_ref().map_or(Ok(()), |requests| registry.register(Box::new(requests.clone())))
}

/// What a request does, in the terms of RBAC rules.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ApiRequest {
    verb: &'static str,
    /// Empty for the core group.
    group: String,
    resource: String,
    /// Empty if there is none.
    subresource: String,
}

impl ApiRequest {
    /// `None` for paths that name no resource.
    fn parse(method: &Method, uri: &Uri) -> Option<Self> {
        let mut parts = uri.path().split('/').filter(|part| !part.is_empty());
        let group = match parts.next()? {
            "api" => "",
            "apis" => parts.next()?,
            _ => return None,
        };
        let _version = parts.next()?;
        let mut parts: Vec<&str> = parts.collect();
        // `namespaces/<name>` is the namespace itself; a further segment is a resource in it, except for the
        // subresources of namespaces.
        if let ["namespaces", _, rest, ..] = parts.as_slice()
            && !["status", "finalize"].contains(rest)
        {
            parts.drain(..2);
        }
        let (resource, rest) = parts.split_first()?;
        let subresource = rest.get(1).copied().unwrap_or_default();
        let verb = verb(method, !rest.is_empty(), is_watch(uri))?;
        let [group, resource, subresource] = [group, resource, subresource].map(str::to_owned);
        Some(Self { verb, group, resource, subresource })
    }

    /// `code` is the HTTP status of the response; `None` if there was no response.
    fn record(&self, code: Option<u16>) {
        let code = code.map_or_else(|| "none".to_owned(), |code| code.to_string());
        if let Some(requests) = REQUESTS.as_ref() {
            requests.with_label_values(&[self.verb, &self.group, &self.resource, &self.subresource, &code]).inc();
        }
    }
}

fn verb(method: &Method, is_named: bool, is_watch: bool) -> Option<&'static str> {
    Some(match (method.as_str(), is_named) {
        ("GET" | "HEAD", _) if is_watch => "watch",
        ("GET" | "HEAD", true) => "get",
        ("GET" | "HEAD", false) => "list",
        ("POST", _) => "create",
        ("PUT", _) => "update",
        ("PATCH", _) => "patch",
        ("DELETE", true) => "delete",
        ("DELETE", false) => "deletecollection",
        _ => return None,
    })
}

fn is_watch(uri: &Uri) -> bool {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    pairs.any(|pair| matches!(pair, "watch=true" | "watch=1"))
}

/// Tower layer that counts the requests of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CountingLayer;

impl<S> Layer<S> for CountingLayer {
    type Service = CountingService<S>;

    fn layer(&self, inner: S) -> CountingService<S> {
        CountingService(inner)
    }
}

/// Counts each request when the headers of its response arrive.
#[derive(Clone, Debug)]
pub(crate) struct CountingService<S>(S);

impl<S, B, R> Service<Request<B>> for CountingService<S>
where
    S: Service<Request<B>, Response = Response<R>>,
    S::Future: Send + 'static,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<R>, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let api_request = ApiRequest::parse(request.method(), request.uri());
        let response = self.0.call(request);
        Box::pin(async move {
            let result = response.await;
            if let Some(api_request) = api_request {
                api_request.record(result.as_ref().ok().map(|response| response.status().as_u16()));
            }
            result
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(method: &str, uri: &str) -> Option<[String; 4]> {
        let call = ApiRequest::parse(&method.parse().unwrap(), &uri.parse().unwrap())?;
        Some([call.verb.to_owned(), call.group, call.resource, call.subresource])
    }

    #[test]
    fn requests_are_counted_in_the_terms_of_rbac() {
        for (method, uri, expected) in [
            ("GET", "/api/v1/pods?limit=500", ["list", "", "pods", ""]),
            ("GET", "/api/v1/pods?watch=true&resourceVersion=7", ["watch", "", "pods", ""]),
            ("GET", "/api/v1/namespaces/shop/pods/a", ["get", "", "pods", ""]),
            ("GET", "/api/v1/namespaces/shop/pods/a/log", ["get", "", "pods", "log"]),
            ("GET", "/api/v1/namespaces/shop/pods", ["list", "", "pods", ""]),
            ("GET", "/api/v1/namespaces", ["list", "", "namespaces", ""]),
            ("GET", "/api/v1/namespaces/shop", ["get", "", "namespaces", ""]),
            ("PATCH", "/api/v1/namespaces/shop/status", ["patch", "", "namespaces", "status"]),
            ("PATCH", "/api/v1/namespaces/shop/configmaps/isthmus-roots?x", ["patch", "", "configmaps", ""]),
            (
                "POST",
                "/apis/authentication.k8s.io/v1/tokenreviews",
                ["create", "authentication.k8s.io", "tokenreviews", ""],
            ),
            (
                "PUT",
                "/apis/coordination.k8s.io/v1/namespaces/m/leases/l",
                ["update", "coordination.k8s.io", "leases", ""],
            ),
            ("PATCH", "/apis/a.b/v1/namespaces/n/things/t/status", ["patch", "a.b", "things", "status"]),
            ("DELETE", "/apis/a.b/v1/namespaces/n/things/t", ["delete", "a.b", "things", ""]),
            ("DELETE", "/apis/a.b/v1/namespaces/n/things", ["deletecollection", "a.b", "things", ""]),
        ] {
            assert_eq!(parse(method, uri).unwrap(), expected, "{method} {uri}");
        }
        for uri in ["/version", "/apis", "/api/v1", "/apis/a.b/v1", "/", "/healthz"] {
            assert_eq!(parse("GET", uri), None, "{uri}");
        }
    }

    #[tokio::test]
    async fn requests_are_counted_with_the_status_of_their_response() {
        let answers = |code: u16| {
            tower::service_fn(move |_: Request<()>| async move {
                let answer = Response::builder().status(code).body(());
                if code == 500 { Err("no answer") } else { Ok(answer.unwrap()) }
            })
        };
        // The counters belong to the process, so this test uses a resource of its own.
        for code in [200, 403, 403, 500] {
            let request = Request::get("/apis/counted.test/v1/things").body(()).unwrap();
            let _ = CountingLayer.layer(answers(code)).call(request).await;
        }
        let registry = Registry::new();
        register(&registry).unwrap();
        let text = String::from_utf8(metrics::render(&registry)).unwrap();
        for (code, count) in [("200", 1), ("403", 2), ("none", 1)] {
            let line = format!(
                "isthmus_kubernetes_requests_total{{code=\"{code}\",group=\"counted.test\",resource=\"things\",\
                 subresource=\"\",verb=\"list\"}} {count}"
            );
            assert!(text.lines().any(|existing| existing == line), "{line} is not in\n{text}");
        }
    }
}

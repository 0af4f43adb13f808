//! The proxy between this process and an API server, chosen as kubectl does: the kubeconfig's `proxy-url`, or else
//! `HTTPS_PROXY` unless the server is on loopback or in `NO_PROXY`. kube itself reads no `NO_PROXY`.

use std::net::IpAddr;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderValue, Uri};
use hyper_util::{
    client::legacy::{
        self,
        connect::{
            Connection, HttpConnector,
            proxy::{SocksV5, Tunnel},
        },
    },
    rt::TokioExecutor,
};
use isthmus_mesh::jwt::{ProxySettings, Url};
use kube::{
    Client, Config,
    client::{Body, ConfigExt},
    config::Kubeconfig,
};
use percent_encoding::percent_decode_str;
use tower::{BoxError, Service, ServiceBuilder};

/// The port of a SOCKS proxy whose URL names none (RFC 1928).
const SOCKS_PORT: u16 = 1080;

/// The URL of a proxy cannot be used. The message leaves the URL out, because it may have a password.
#[derive(Debug, thiserror::Error)]
#[error(
    "the proxy in the kubeconfig's proxy-url or in HTTPS_PROXY is invalid; write http://HOST:PORT, https://HOST:PORT or \
     socks5://HOST:PORT, or name the API server in NO_PROXY"
)]
pub struct InvalidProxy;

/// Returns the `proxy-url` of the cluster of a context, or of the current context.
pub(crate) fn of_context(kubeconfig: &Kubeconfig, context: Option<&str>) -> Option<String> {
    let name = context.or(kubeconfig.current_context.as_deref())?;
    let context = kubeconfig.contexts.iter().find(|named| named.name == name)?.context.as_ref()?;
    let cluster = kubeconfig.clusters.iter().find(|named| named.name == context.cluster)?.cluster.as_ref()?;
    cluster.proxy_url.clone().filter(|url| !url.is_empty())
}

/// Returns the proxy for an API server. `None`: the server is called directly.
pub(crate) fn choose(
    server: &Uri,
    of_context: Option<String>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<Uri>, InvalidProxy> {
    let text = of_context.or_else(|| of_environment(server, variable));
    text.map(|text| parse(&text).ok_or(InvalidProxy)).transpose()
}

fn of_environment(server: &Uri, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let server: Url = server.to_string().parse().ok()?;
    let is_loopback = server.host == "localhost" || server.host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
    // The variables mean the same as for key servers. Those have no SOCKS proxies, so an error is no exemption.
    let settings = ProxySettings::from_environment(variable);
    if is_loopback || matches!(settings.proxy_for(&server), Ok(None)) {
        return None;
    }
    Some(if server.has_tls { settings.https_proxy } else { settings.http_proxy })
}

/// Parses `[scheme://][user:password@]host[:port]`.
fn parse(text: &str) -> Option<Uri> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let url: Uri = format!("http://{rest}").parse().ok()?;
    let authority = url.authority()?;
    let normalized = match scheme.to_ascii_lowercase().as_str() {
        scheme @ ("http" | "https") => format!("{scheme}://{authority}"),
        // With both schemes the proxy resolves the server's name.
        "socks5" | "socks5h" if url.port().is_some() => format!("socks5://{authority}"),
        "socks5" | "socks5h" => format!("socks5://{authority}:{SOCKS_PORT}"),
        _ => return None,
    };
    normalized.parse().ok()
}

/// Returns the user and the password in the URL of a proxy.
fn credentials(proxy: &Uri) -> Option<(String, String)> {
    let (both, _host) = proxy.authority()?.as_str().rsplit_once('@')?;
    let (user, password) = both.split_once(':').unwrap_or((both, ""));
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    Some((decode(user), decode(password)))
}

/// Creates a client that uses the proxy of `config`, if it has one.
pub(crate) fn client(config: Config) -> Result<Client, kube::Error> {
    // kube sends the credentials to an HTTP proxy without decoding them, and to a SOCKS proxy not at all.
    let Some(proxy) = config.proxy_url.clone() else { return Client::try_from(config) };
    let Some((user, password)) = credentials(&proxy) else { return Client::try_from(config) };
    // kube's TLS needs a default provider, which only its own constructor installs. An error means that there is one.
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_connect_timeout(config.connect_timeout);
    if proxy.scheme_str() == Some("socks5") {
        return client_with(SocksV5::new(proxy, tcp).with_auth(user, password), &config);
    }
    let basic = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
    let basic = HeaderValue::try_from(basic).map_err(|error| kube::Error::HttpError(error.into()))?;
    if proxy.scheme_str() == Some("https") {
        let tls = config.rustls_https_connector_with_connector(tcp)?;
        return client_with(Tunnel::new(proxy, tls).with_auth(basic), &config);
    }
    client_with(Tunnel::new(proxy, tcp).with_auth(basic), &config)
}

/// Creates a client that opens its connections with `connector`.
fn client_with<C>(connector: C, config: &Config) -> Result<Client, kube::Error>
where
    C: Service<Uri> + Clone + Send + Sync + 'static,
    C::Response: Connection + hyper::rt::Read + hyper::rt::Write + Send + Unpin + 'static,
    C::Future: Send + 'static,
    C::Error: std::error::Error + Send + Sync + 'static,
{
    let connector = config.rustls_https_connector_with_connector(connector)?;
    let http: legacy::Client<_, Body> = legacy::Builder::new(TokioExecutor::new()).build(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(http);
    Ok(Client::new(service, config.default_namespace.clone()))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt, BufReader},
        net::TcpListener,
    };

    use super::*;

    fn chosen(server: &str, of_context: Option<&str>, proxy: &str, no_proxy: &str) -> Result<String, InvalidProxy> {
        let variable = |name: &str| match name {
            "https_proxy" => Some(proxy.to_owned()),
            "NO_PROXY" => Some(no_proxy.to_owned()),
            _ => None,
        };
        let proxy = choose(&server.parse().unwrap(), of_context.map(str::to_owned), variable)?;
        Ok(proxy.map(|proxy| proxy.to_string()).unwrap_or_default())
    }

    #[test]
    fn the_variables_apply_unless_the_server_is_exempt() {
        for (server, proxy, no_proxy, expected) in [
            ("https://api.test:6443", "http://proxy.test:3128", "", "http://proxy.test:3128/"),
            ("https://api.test", "proxy.test:3128", "other.test", "http://proxy.test:3128/"),
            ("https://api.test", "socks5h://proxy.test", "", "socks5://proxy.test:1080/"),
            ("https://api.test", "", "", ""),
            ("https://a.api.test", "socks5://proxy.test:1", "b.test, .api.test", ""),
            ("https://10.1.2.3:6443", "ftp://proxy.test", "10.0.0.0/8", ""),
            ("https://127.0.0.1:6443", "proxy.test", "", ""),
            ("https://[::1]:6443", "proxy.test", "", ""),
            ("https://localhost:6443", "proxy.test", "", ""),
        ] {
            assert_eq!(chosen(server, None, proxy, no_proxy).unwrap(), expected, "{server} {proxy} {no_proxy}");
        }
        assert!(chosen("https://api.test", None, "ftp://proxy.test", "").is_err());
    }

    #[test]
    fn the_proxy_of_the_kubeconfig_comes_first_and_has_no_exemptions() {
        let kubeconfig = Kubeconfig::from_yaml(
            "current-context: a\n\
             contexts: [{name: a, context: {cluster: private}}, {name: b, context: {cluster: public}}]\n\
             clusters: [{name: private, cluster: {proxy-url: 'http://own.test:1'}}, {name: public, cluster: {}}]\n",
        )
        .unwrap();
        assert_eq!(of_context(&kubeconfig, Some("b")), None);
        let own = of_context(&kubeconfig, None);
        assert_eq!(chosen("https://127.0.0.1", own.as_deref(), "proxy.test", "*").unwrap(), "http://own.test:1/");
    }

    #[tokio::test]
    async fn the_proxy_is_asked_for_a_tunnel_with_the_decoded_password() {
        for (in_url, decoded) in [("", None), ("ann:p%40ss@", Some("ann:p@ss"))] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut config = Config::new("https://api.invalid:6443".parse().unwrap());
            config.accept_invalid_certs = true;
            config.root_cert = Some(vec![]);
            config.proxy_url = parse(&format!("{in_url}{}", listener.local_addr().unwrap()));
            let client = client(config).unwrap();
            let request = tokio::spawn(async move { client.apiserver_version().await });
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            let mut head = vec![];
            while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
                head.push(line);
            }
            request.abort();
            assert_eq!(head[0], "CONNECT api.invalid:6443 HTTP/1.1");
            let sent = head.iter().find_map(|line| Some(line.split_once(": Basic ")?.1.to_owned()));
            assert_eq!(sent, decoded.map(|text| STANDARD.encode(text)));
        }
    }
}

//! The HTTP proxy through which keys are fetched and other clusters are dialled. The settings mean what `HTTP_PROXY`,
//! `HTTPS_PROXY` and `NO_PROXY` mean to istiod.

use std::{fmt, net::IpAddr};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::url::Url;

/// The longest `noProxy`, in bytes.
const MAX_NO_PROXY: usize = 16 << 10;

/// The proxies of `meshConfig.jwksProxy`, or of the environment. Their URLs may have passwords, so they are never printed.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ProxySettings {
    /// The proxy for `http` URLs. Empty: none.
    pub http_proxy: String,
    /// The proxy for `https` URLs. Empty: none.
    pub https_proxy: String,
    /// The hosts, domains and address ranges that are called directly, separated by commas or spaces.
    pub no_proxy: String,
}

/// One HTTP proxy.
#[derive(Clone, PartialEq, Eq)]
pub struct HttpProxy {
    /// Its URL, without user and password.
    pub url: Url,
    /// The value of `Proxy-Authorization`.
    pub authorization: Option<String>,
}

impl ProxySettings {
    /// Reads the usual variables. A name in upper case comes before the same in lower case.
    pub fn from_environment(variable: impl Fn(&str) -> Option<String>) -> Self {
        let read = |name: &str| {
            let upper = variable(name).filter(|value| !value.is_empty());
            upper.or_else(|| variable(&name.to_ascii_lowercase())).unwrap_or_default()
        };
        Self { http_proxy: read("HTTP_PROXY"), https_proxy: read("HTTPS_PROXY"), no_proxy: read("NO_PROXY") }
    }

    /// Checks all fields.
    ///
    /// # Errors
    /// Returns the first wrong field with the reason.
    pub fn validate(&self) -> Result<(), (&'static str, &'static str)> {
        HttpProxy::parse(&self.http_proxy).map_err(|reason| ("httpProxy", reason))?;
        HttpProxy::parse(&self.https_proxy).map_err(|reason| ("httpsProxy", reason))?;
        if self.no_proxy.len() > MAX_NO_PROXY {
            return Err(("noProxy", "the limit is 16 KiB; name domains and address ranges instead of hosts"));
        }
        Ok(())
    }

    /// Returns the proxy for a URL. `None`: its server is called directly.
    ///
    /// # Errors
    /// Says why the URL of the proxy is invalid.
    pub fn proxy_for(&self, url: &Url) -> Result<Option<HttpProxy>, &'static str> {
        if self.no_proxy.split([',', ' ']).any(|entry| covers(&entry.trim().to_ascii_lowercase(), url)) {
            return Ok(None);
        }
        HttpProxy::parse(if url.has_tls { &self.https_proxy } else { &self.http_proxy })
    }
}

impl fmt::Debug for ProxySettings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ProxySettings").field("no_proxy", &self.no_proxy).finish_non_exhaustive()
    }
}

impl HttpProxy {
    /// Parses `[scheme://][user:password@]host[:port]`. `None`: the text is empty.
    fn parse(text: &str) -> Result<Option<Self>, &'static str> {
        if text.is_empty() {
            return Ok(None);
        }
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let (user, server) = rest.rsplit_once('@').map_or((None, rest), |(user, server)| (Some(user), server));
        let invalid = "write http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, with a port from 1 to 65535";
        let url = format!("{scheme}://{server}").parse().map_err(|_| invalid)?;
        let authorization = user.map(|user| {
            let (name, password) = user.split_once(':').unwrap_or((user, ""));
            format!("Basic {}", STANDARD.encode([name, password].map(percent_decoded).join(&b':')))
        });
        Ok(Some(Self { url, authorization }))
    }
}

fn percent_decoded(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        match part.split_at_checked(2).and_then(|(digits, rest)| Some((u8::from_str_radix(digits, 16).ok()?, rest))) {
            Some((byte, rest)) => bytes.extend([byte].into_iter().chain(rest.bytes())),
            None => bytes.extend("%".bytes().chain(part.bytes())),
        }
    }
    bytes
}

/// Returns true if an entry of `noProxy` is for a URL. `a.test` covers its subdomains too, and `.a.test` only those.
fn covers(entry: &str, url: &Url) -> bool {
    let address = url.host.parse::<IpAddr>().ok();
    if let Ok(range) = entry.parse::<IpNet>() {
        return address.is_some_and(|address| range.contains(&address));
    }
    // The last group of an IPv6 address is no port.
    let port = format!(":{}", url.port);
    let host = entry.strip_suffix(&port).filter(|_| entry.parse::<IpAddr>().is_err()).unwrap_or(entry);
    if host == "*" {
        return true;
    }
    if address.is_some() {
        return host.trim_matches(['[', ']']).parse().ok() == address;
    }
    let domain = host.trim_start_matches('*');
    let before = url.host.trim_end_matches('.').strip_suffix(domain).filter(|_| !domain.is_empty());
    before.is_some_and(|before| before.is_empty() || before.ends_with('.') || domain.starts_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_covers_hosts_domains_ports_and_ranges() {
        for (entry, url, is_covered) in [
            ("*", "https://a.test", true),
            ("", "https://a.test", false),
            ("b.test, A.test", "https://a.test", true),
            ("a.test", "https://keys.a.test.", true),
            ("a.test", "https://extra.test", false),
            (".a.test", "https://a.test", false),
            ("*.a.test", "https://keys.a.test", true),
            ("a.test:443", "https://a.test", true),
            ("a.test:8443", "https://a.test", false),
            ("10.0.0.0/8", "https://10.1.2.3", true),
            ("10.0.0.0/8", "https://a.test", false),
            ("2.3", "https://10.1.2.3", false),
            ("fd00::443", "https://[fd00::443]", true),
            ("[fd00::1]:443", "https://[fd00::1]", true),
        ] {
            let settings =
                ProxySettings { https_proxy: "proxy".into(), no_proxy: entry.into(), ..ProxySettings::default() };
            assert_eq!(settings.proxy_for(&url.parse().unwrap()).unwrap().is_none(), is_covered, "{entry} {url}");
        }
    }

    #[test]
    fn each_scheme_has_its_variable_and_a_password_becomes_a_header() {
        let settings = ProxySettings::from_environment(|name| match name {
            "https_proxy" => Some("https://ann:p%40ss@secure.test/".into()),
            "HTTP_PROXY" => Some("plain.test:3128".into()),
            "http_proxy" => Some("unused.test".into()),
            _ => None,
        });
        let of = |url: &str| settings.proxy_for(&url.parse().unwrap()).unwrap().unwrap();
        assert_eq!(of("http://a.test").url, "http://plain.test:3128".parse().unwrap());
        assert_eq!(of("https://a.test").url, "https://secure.test".parse().unwrap());
        assert_eq!(of("https://a.test").authorization.unwrap(), format!("Basic {}", STANDARD.encode("ann:p@ss")));
        assert!(!format!("{settings:?}").contains("ann"));
        let socks = ProxySettings { https_proxy: "socks5://a.test".into(), ..settings };
        assert_eq!(socks.validate().unwrap_err().0, "httpsProxy");
    }
}

//! What the options of an EnvoyFilter do with the heads of messages. It happens before policies, filters and routes.

use isthmus_http::{Headers, Method, Refusal, RequestHead, StatusCode, Version, limits::HeadLimits};
use isthmus_mesh::{
    model::filter::{HttpOptions, Underscores},
    request::route::split_authority,
};

use crate::protocol::headers::set_authority;

fn limits(options: &HttpOptions) -> HeadLimits {
    HeadLimits {
        bytes: options.max_head_bytes.unwrap_or(HeadLimits::DEFAULT.bytes),
        fields: options.max_head_fields.unwrap_or(HeadLimits::DEFAULT.fields),
    }
}

/// Returns the limits of the parser, which are never below the defaults. [`admit`] enforces lower ones, because `h2` would
/// end the whole connection for a head far above its limit, and with it the requests of others.
pub(super) fn parser_limits(options: &HttpOptions) -> HeadLimits {
    let HeadLimits { bytes, fields } = limits(options);
    HeadLimits { bytes: bytes.max(HeadLimits::DEFAULT.bytes), fields: fields.max(HeadLimits::DEFAULT.fields) }
}

/// Checks the head of a request, and changes it as the options say.
pub(super) fn admit(head: &mut RequestHead, options: &HttpOptions) -> Result<(), Refusal> {
    if options.max_head_bytes.is_some() || options.max_head_fields.is_some() {
        check_size(head, limits(options))?;
    }
    if head.version == Version::Http10 {
        if options.accepts_http10 == Some(false) {
            let detail = "HTTP/1.0 is not accepted here; use HTTP/1.1".into();
            return Err(Refusal { status: StatusCode::UPGRADE_REQUIRED, detail });
        }
        if let Some(host) = &options.http10_host
            && !head.headers.contains("host")
            && head.target.authority().is_none()
        {
            head.headers.append("Host", host.as_bytes());
        }
    }
    match options.underscores {
        Some(Underscores::Reject) if head.headers.iter().any(|(name, _)| name.contains(&b'_')) => {
            let detail = "it has a field name with an underscore".into();
            return Err(Refusal { status: StatusCode::BAD_REQUEST, detail });
        }
        Some(Underscores::Drop) => head.headers.retain(|name, _| !name.contains(&b'_')),
        _ => {}
    }
    if options.strips_host_dot == Some(true) || options.strips_host_port == Some(true) {
        strip_host(head, options);
    }
    Ok(())
}

fn check_size(head: &RequestHead, limits: HeadLimits) -> Result<(), Refusal> {
    let lines = head.headers.len();
    let of_fields: usize = head.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    let bytes = head.target.as_bytes().len() + of_fields;
    if bytes > limits.bytes as usize || lines > limits.fields as usize {
        let detail = format!("its head has {bytes} bytes in {lines} lines; {}", limits.describe());
        return Err(Refusal { status: StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, detail });
    }
    Ok(())
}

fn strip_host(head: &mut RequestHead, options: &HttpOptions) {
    // A tunnel needs its port. A request with two hosts stays as it is, so that it is still refused later.
    if head.method == Method::CONNECT || head.headers.values_of("host").count() > 1 {
        return;
    }
    let authority = head.target.authority().unwrap_or_else(|| head.headers.text_of("host"));
    let (host, _) = split_authority(authority);
    let port = authority.strip_prefix(host).filter(|_| options.strips_host_port != Some(true)).unwrap_or_default();
    let host = host.strip_suffix('.').filter(|_| options.strips_host_dot == Some(true)).unwrap_or(host);
    if host.len() + port.len() < authority.len() {
        let stripped = [host, port].concat();
        set_authority(head, &stripped);
    }
}

/// Returns the fields with names such as `X-Request-Id`.
pub(super) fn capitalized(headers: &Headers) -> Headers {
    let mut capitalized = Headers::new();
    for (name, value) in headers.iter() {
        let mut name = name.to_ascii_lowercase();
        let words = name.split_mut(|byte| !byte.is_ascii_alphanumeric());
        words.filter_map(<[u8]>::first_mut).for_each(u8::make_ascii_uppercase);
        capitalized.append_bytes(&name, value);
    }
    capitalized
}

//! Says why a connection or a stream has failed, for the client of a request. The texts of libraries are written for
//! programmers, and change with their versions.

use std::io::{self, ErrorKind};

use h2::Reason;

/// Returns the reason for an error of a connection, such as "the connection was reset".
///
/// An error that was made with a text keeps it, so that a transport can give a reason of its own.
#[must_use]
pub fn describe(error: &io::Error) -> String {
    let text = match error.kind() {
        // The libraries for TLS and HTTP/2 add a text to these two kinds.
        ErrorKind::UnexpectedEof => "the connection was closed unexpectedly",
        ErrorKind::BrokenPipe => "the peer has closed the connection",
        _ if error.get_ref().is_some() => return error.to_string(),
        ErrorKind::ConnectionRefused => "the connection was refused",
        ErrorKind::ConnectionReset => "the connection was reset",
        ErrorKind::ConnectionAborted => "the connection was aborted",
        ErrorKind::NotConnected => "the connection is closed",
        ErrorKind::TimedOut => "the connection timed out",
        ErrorKind::HostUnreachable => "there is no route to the host",
        ErrorKind::NetworkUnreachable | ErrorKind::NetworkDown => "the network is unreachable",
        ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable => "no local address or port is available",
        ErrorKind::PermissionDenied => "the system does not permit the connection",
        ErrorKind::InvalidData => "the peer has sent invalid data",
        // The system's own words name rare causes best, such as "Too many open files".
        _ => return error.to_string().split(" (os error").next().unwrap_or_default().to_owned(),
    };
    text.to_owned()
}

/// Returns the reason for an error of an HTTP/2 stream or connection.
pub(crate) fn describe_http2(error: &h2::Error) -> String {
    if let Some(error) = error.get_io() {
        return describe(error);
    }
    let Some(reason) = error.reason() else { return "the HTTP/2 stream can no longer be used".to_owned() };
    let who = if error.is_remote() { "the peer" } else { "the proxy" };
    let what = if error.is_reset() { "reset the HTTP/2 stream" } else { "ended the HTTP/2 connection" };
    format!("{who} has {what} with {}", code_name(reason))
}

/// Returns the name of an error code in RFC 9113, 7.
fn code_name(reason: Reason) -> String {
    const NAMES: [&str; 14] = [
        "NO_ERROR",
        "PROTOCOL_ERROR",
        "INTERNAL_ERROR",
        "FLOW_CONTROL_ERROR",
        "SETTINGS_TIMEOUT",
        "STREAM_CLOSED",
        "FRAME_SIZE_ERROR",
        "REFUSED_STREAM",
        "CANCEL",
        "COMPRESSION_ERROR",
        "CONNECT_ERROR",
        "ENHANCE_YOUR_CALM",
        "INADEQUATE_SECURITY",
        "HTTP_1_1_REQUIRED",
    ];
    let code = u32::from(reason);
    NAMES.get(code as usize).map_or_else(|| format!("the error code {code}"), |name| (*name).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_of_a_transport_passes() {
        let of_library = io::Error::new(ErrorKind::UnexpectedEof, "see https://docs.rs/rustls");
        assert_eq!(describe(&of_library), "the connection was closed unexpectedly");
        let own = io::Error::new(ErrorKind::ConnectionAborted, "the certificate is revoked");
        assert_eq!(describe(&own), "the certificate is revoked");
        assert_eq!(describe(&ErrorKind::ConnectionRefused.into()), "the connection was refused");
        for code in 1..130 {
            let text = describe(&io::Error::from_raw_os_error(code));
            assert!(!text.is_empty() && !text.contains("os error"), "{text}");
        }
        let text = describe_http2(&Reason::ENHANCE_YOUR_CALM.into());
        assert_eq!(text, "the proxy has ended the HTTP/2 connection with ENHANCE_YOUR_CALM");
    }
}

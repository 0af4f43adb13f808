//! Says why a connection has failed, for the client of a request. It adds the errors of TLS to those that
//! `isthmus_http` describes.

use std::io;

use isthmus_runtime::tls;
use rustls::{AlertDescription, Error};

/// Returns the reason for an error of a connection, in words that no library has chosen.
pub(crate) fn describe(error: &io::Error) -> String {
    of_tls(error).unwrap_or_else(|| isthmus_http::internal::describe(error))
}

/// Replaces the text of an error of TLS, for the layers above that know nothing of TLS.
pub(crate) fn in_own_words(error: io::Error) -> io::Error {
    match of_tls(&error) {
        Some(text) => io::Error::new(error.kind(), text),
        None => error,
    }
}

fn of_tls(error: &io::Error) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    if let Some(refusal) = tls::refusal_of(error) {
        return Some(refusal.to_string());
    }
    let text = match error {
        // The verifier of servers outside the mesh gives its reason in this form.
        Error::General(reason) => reason,
        Error::AlertReceived(alert) => return Some(of_alert(*alert)),
        Error::InvalidCertificate(_) | Error::InvalidCertRevocationList(_) => "the peer's certificate is not valid",
        Error::NoCertificatesPresented => "the peer has shown no certificate",
        Error::InvalidMessage(_) => "the peer has sent something that is not TLS; does it expect plaintext?",
        Error::PeerIncompatible(_) => "the peer supports no TLS version, cipher or key type of this proxy",
        Error::NoApplicationProtocol => "the peer speaks none of the protocols that were offered in ALPN",
        Error::DecryptError => "a TLS record of the peer is damaged",
        _ => "the peer has violated the TLS protocol",
    };
    Some(text.to_owned())
}

fn of_alert(alert: AlertDescription) -> String {
    let reason = match alert {
        AlertDescription::CertificateRequired => "it requires a client certificate",
        AlertDescription::UnknownCA => "it does not know the root of this proxy's certificate",
        AlertDescription::CertificateExpired => "this proxy's certificate has expired",
        AlertDescription::CertificateRevoked => "this proxy's certificate is revoked",
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => "it does not accept this proxy's certificate",
        AlertDescription::AccessDenied => "it denies access",
        AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity => {
            "it accepts none of the ciphers or certificates that were offered"
        }
        AlertDescription::ProtocolVersion => "it supports neither TLS 1.2 nor 1.3",
        AlertDescription::UnrecognisedName => "it does not know the server name",
        AlertDescription::NoApplicationProtocol => "it speaks none of the protocols that were offered in ALPN",
        _ => "it has met an error",
    };
    format!("the peer has ended TLS with alert {}: {reason}", u8::from(alert))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_tls_keeps_its_kind_and_gets_another_text() {
        let of_rustls = |error: Error| io::Error::new(io::ErrorKind::InvalidData, error);
        let alert = in_own_words(of_rustls(Error::AlertReceived(AlertDescription::CertificateRequired)));
        assert_eq!(alert.kind(), io::ErrorKind::InvalidData);
        assert_eq!(describe(&alert), "the peer has ended TLS with alert 116: it requires a client certificate");
        assert_eq!(describe(&of_rustls(Error::General("it has expired".into()))), "it has expired");
        assert_eq!(describe(&of_rustls(Error::BadMaxFragmentSize)), "the peer has violated the TLS protocol");
    }
}

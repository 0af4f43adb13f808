//! `streamInfo()`, `connection()`, and the TLS of the client's connection.

use mlua::{Lua, UserData, UserDataMethods};

use super::{host, metadata::DynamicMetadata};
use crate::host::Property;

const STREAM_TEXTS: [(&str, Property); 7] = [
    ("protocol", Property::Protocol),
    ("routeName", Property::RouteName),
    ("requestedServerName", Property::ServerName),
    ("downstreamLocalAddress", Property::LocalAddress),
    ("downstreamDirectLocalAddress", Property::LocalAddress),
    ("downstreamRemoteAddress", Property::RemoteAddress),
    ("downstreamDirectRemoteAddress", Property::DirectRemoteAddress),
];
const TLS_TEXTS: [(&str, Property); 7] = [
    ("tlsVersion", Property::TlsVersion),
    ("ciphersuiteString", Property::Cipher),
    ("subjectPeerCertificate", Property::PeerSubject),
    ("issuerPeerCertificate", Property::PeerIssuer),
    ("serialNumberPeerCertificate", Property::PeerSerial),
    ("sha256PeerCertificateDigest", Property::PeerSha256),
    ("urlEncodedPemEncodedPeerCertificate", Property::PeerPem),
];
const TLS_LISTS: [(&str, Property); 3] = [
    ("uriSanLocalCertificate", Property::LocalUris),
    ("uriSanPeerCertificate", Property::PeerUris),
    ("dnsSansPeerCertificate", Property::PeerDnsNames),
];
const TLS_TIMES: [(&str, Property); 2] =
    [("validFromPeerCertificate", Property::PeerNotBefore), ("expirationPeerCertificate", Property::PeerNotAfter)];

pub(super) struct StreamInfo;

impl UserData for StreamInfo {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        for (name, property) in STREAM_TEXTS {
            methods.add_method(name, move |lua, _, ()| text(lua, property));
        }
        methods.add_method("dynamicMetadata", |_, _, ()| Ok(DynamicMetadata));
        methods.add_method("downstreamSslConnection", |lua, _, ()| tls(lua));
    }
}

pub(super) struct Connection;

impl UserData for Connection {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("ssl", |lua, _, ()| tls(lua));
    }
}

struct Tls;

impl UserData for Tls {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        for (name, property) in TLS_TEXTS {
            methods.add_method(name, move |lua, _, ()| text(lua, property));
        }
        for (name, property) in TLS_LISTS {
            methods.add_method(name, move |lua, _, ()| {
                lua.create_sequence_from(text(lua, property)?.split_terminator(','))
            });
        }
        for (name, property) in TLS_TIMES {
            methods.add_method(name, move |lua, _, ()| Ok(text(lua, property)?.parse().unwrap_or(0.0)));
        }
        methods.add_method("parsedSubjectPeerCertificate", |lua, _, ()| {
            Ok(host(lua)?.peer_subject().map(|_| PeerSubject))
        });
        // A handshake with a certificate that is not valid fails, so both mean the same.
        for name in ["peerCertificatePresented", "peerCertificateValidated"] {
            methods.add_method(name, |lua, _, ()| Ok(host(lua)?.property(Property::PeerSha256).is_some()));
        }
    }
}

struct PeerSubject;

impl UserData for PeerSubject {
    fn add_methods<M: UserDataMethods<Self>>(methods: &mut M) {
        methods.add_method("commonName", |lua, _, ()| Ok(host(lua)?.peer_subject().unwrap_or_default().common_name));
        methods.add_method("organizationName", |lua, _, ()| {
            Ok(host(lua)?.peer_subject().unwrap_or_default().organizations)
        });
    }
}

/// Envoy returns an empty string for what a connection lacks.
fn text(lua: &Lua, property: Property) -> mlua::Result<String> {
    Ok(host(lua)?.property(property).unwrap_or_default())
}

fn tls(lua: &Lua) -> mlua::Result<Option<Tls>> {
    Ok(host(lua)?.property(Property::TlsVersion).map(|_| Tls))
}

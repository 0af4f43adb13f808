//! What a proxy provides to a run: the message, the facts of its connection, and calls to other services.

use std::{pin::Pin, time::Duration};

use bytes::Bytes;
use serde_json::{Map, Value};

use crate::limits::Limits;

/// Something that a script waits for.
pub type Wait<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The proxy's side of one run. An error text is raised in the script.
pub trait Host {
    /// Returns all fields, with the pseudo-headers first and with names in lower case.
    fn fields(&self, section: Section) -> Vec<(String, Vec<u8>)>;

    /// Returns the values of the fields with a name, which is in lower case.
    fn values(&self, section: Section, name: &str) -> Vec<Vec<u8>>;

    /// Changes the fields with a name, which is in lower case.
    ///
    /// # Errors
    /// Fails if the field would be invalid, or has been sent.
    fn change(&self, section: Section, name: &str, change: Change<'_>) -> Result<(), String>;

    /// Sets the reason phrase of a response.
    ///
    /// # Errors
    /// Fails if the phrase is invalid, or the message is a request.
    fn set_reason_phrase(&self, phrase: &[u8]) -> Result<(), String>;

    /// Holds the head back, and reads the whole body into the buffer. Returns false if the message has no body.
    fn buffer_body(&self) -> Wait<'_, Result<bool, Ended>>;

    /// Sends the head and the buffer on, and reads the next part of the body into the buffer. Returns false at its end.
    fn next_chunk(&self) -> Wait<'_, Result<bool, Ended>>;

    /// Returns true if the head has been sent on, because the script has asked for a chunk.
    fn is_streaming(&self) -> bool;

    /// Returns true if the body has ended with trailers.
    fn has_trailers(&self) -> bool;

    /// Returns the buffer.
    fn buffer(&self) -> Bytes;

    /// Replaces the buffer.
    ///
    /// # Errors
    /// Fails if the message cannot have these bytes.
    fn set_buffer(&self, bytes: &[u8]) -> Result<(), String>;

    /// Answers the request. The script ends there.
    ///
    /// # Errors
    /// Fails if the response is invalid, or if it is too late for one.
    fn respond(&self, response: Message) -> Result<(), String>;

    /// Begins a call. The result is `None` for an asynchronous one. A call that fails has a response with 503 or 504.
    ///
    /// # Errors
    /// Fails if the request is invalid, or if the proxy has no such cluster.
    fn call(&self, call: Call) -> Result<Option<Wait<'static, Message>>, String>;

    /// Returns a fact. Several names in a certificate are joined by commas, and a time is in seconds since the Unix epoch.
    fn property(&self, property: Property) -> Option<String>;

    /// Returns the dynamic metadata of the request: that of one filter, or else all of it, by the name of the filter.
    fn metadata(&self, filter: Option<&str>) -> Option<Map<String, Value>>;

    /// Sets a value of the dynamic metadata.
    ///
    /// # Errors
    /// Fails if the metadata of the request would be too large.
    fn set_metadata(&self, filter: &str, key: &str, value: Value) -> Result<(), String>;

    /// Returns the `filter_context` of the route.
    fn filter_context(&self) -> Map<String, Value>;

    /// Returns a variable for `os.getenv`.
    fn variable(&self, name: &str) -> Option<String>;

    /// Writes a line for the script.
    fn log(&self, level: LogLevel, text: &[u8]);

    /// Completes when the other work of the thread has had its turn.
    fn pause(&self) -> Wait<'_, ()>;

    /// Returns the limits of the run.
    fn limits(&self) -> Limits {
        Limits::default()
    }

    /// Returns true if nobody waits for the run any more. The run then ends as soon as it is polled while it waits.
    fn is_abandoned(&self) -> bool {
        false
    }

    /// Returns the subject of the client's certificate, if the client has shown one.
    fn peer_subject(&self) -> Option<Subject> {
        None
    }
}

/// The parts of a certificate's subject that scripts can read, without escapes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// The common name, which is empty if there is none.
    pub common_name: String,
    /// The organizations, in the order of the certificate.
    pub organizations: Vec<String>,
}

/// The message cannot go on, and the host knows why. The script ends there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended;

/// The fields before or behind a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// Those before it.
    Headers,
    /// Those behind it.
    Trailers,
}

/// A change of the fields with one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    /// Adds a value.
    Add(&'a [u8]),
    /// Replaces all values by one.
    Replace(&'a [u8]),
    /// Removes all values.
    Remove,
}

/// A whole request or response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// Its headers and pseudo-headers, with names in lower case.
    pub fields: Vec<(String, Vec<u8>)>,
    /// Its body.
    pub body: Bytes,
}

impl Message {
    /// Returns the first value of a field.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&[u8]> {
        self.fields.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_slice())
    }
}

/// The arguments of `httpCall`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The name of the cluster.
    pub cluster: String,
    /// The request, which has `:method`, `:path` and `:authority`.
    pub request: Message,
    /// `None`: the script has set no limit.
    pub timeout: Option<Duration>,
    /// True if the script does not wait for the response.
    pub is_asynchronous: bool,
    /// Whether its span is sampled. `None`: as that of the script's request.
    pub is_sampled: Option<bool>,
}

/// The levels of Envoy's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// `logTrace`.
    Trace,
    /// `logDebug`.
    Debug,
    /// `logInfo` and `print`.
    Info,
    /// `logWarn`.
    Warn,
    /// `logErr` and `logCritical`.
    Error,
}

/// A fact of a request or of its client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// The version of HTTP, such as `HTTP/1.1`.
    Protocol,
    /// The name of the route.
    RouteName,
    /// The address that the client has connected to.
    LocalAddress,
    /// The address of the client, which a trusted proxy may have named.
    RemoteAddress,
    /// The other end of the socket.
    DirectRemoteAddress,
    /// The server name of the TLS handshake.
    ServerName,
    /// The version of TLS. A connection without TLS has none.
    TlsVersion,
    /// The cipher suite.
    Cipher,
    /// The URIs in the proxy's own certificate.
    LocalUris,
    /// The URIs in the client's certificate.
    PeerUris,
    /// The DNS names in the client's certificate.
    PeerDnsNames,
    /// The subject of the client's certificate.
    PeerSubject,
    /// The issuer of the client's certificate.
    PeerIssuer,
    /// The serial number of the client's certificate.
    PeerSerial,
    /// SHA-256 of the client's certificate.
    PeerSha256,
    /// The client's certificate in PEM, percent-encoded.
    PeerPem,
    /// The start of the validity of the client's certificate.
    PeerNotBefore,
    /// The end of the validity of the client's certificate.
    PeerNotAfter,
}

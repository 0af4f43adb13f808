//! What the two servers of the dashboard share: control, and the relay of `isthmus dashboard`.

pub mod guard;
pub mod refusal;

/// The header with the secret of a login. The API server's proxy removes `Authorization`.
pub const LOGIN_HEADER: &str = "x-isthmus-login";

/// The file with the owner's secret, in the state directory of a control plane in an emulated network. The kernel does not
/// name the owners of connections from other network namespaces.
pub const SECRET_FILE: &str = "dashboard.secret";

/// The media type of the page on its way to `isthmus dashboard`. The API server's proxy rewrites what it knows as HTML.
pub const RELAYED_PAGE_TYPE: &str = "application/vnd.isthmus.page";

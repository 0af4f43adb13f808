//! The state of an application that every request sees.

use crate::{
    config::{App, ServerInfo},
    fault::Faults,
    outbound::Outbound,
};

pub(crate) struct Application {
    pub(crate) app: App,
    pub(crate) server_info: ServerInfo,
    pub(crate) outbound: Outbound,
    pub(crate) faults: Faults,
}

//! What earlier releases offered for ambient pods.

use isthmus_capture::ambient::ListenerPorts;
use isthmus_mesh::ports;

use crate::{ambient::listeners::Listeners, namespace::CaptureError};

#[doc(hidden)]
impl Listeners {
    /// As [`Self::bind_at`], at the usual inbound port.
    ///
    /// # Errors
    /// Those of [`Self::bind_at`].
    pub fn bind(preferred: ListenerPorts) -> Result<Self, CaptureError> {
        Self::bind_at(ports::INBOUND, preferred)
    }
}

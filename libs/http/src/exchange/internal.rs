//! What only the proxy needs to know about the connection on which a request came.

use super::Exchange;

#[doc(hidden)]
impl Exchange {
    /// Tells that the request came from a proxy, which sends the requests of other clients on the same connection.
    pub fn mark_connection_shared(&self) {
        self.0.is_exclusive.set(false);
    }

    /// Returns true if other clients may use the connection on which the request came, or if it came on none.
    #[must_use]
    pub fn is_connection_shared(&self) -> bool {
        !self.0.is_exclusive.get()
    }

    /// Returns what [`Self::connection_state_or_default`] has made for this or an earlier request of the connection.
    #[must_use]
    pub fn connection_state<T: 'static>(&self) -> Option<&T> {
        self.0.connection.as_ref()?.state.get()?.downcast_ref()
    }

    /// Returns a value that lasts as long as the client's connection. A connection has one such value, so the program must
    /// always ask for the same type. `None`: the request came on no connection.
    #[must_use]
    pub fn connection_state_or_default<T: Default + 'static>(&self) -> Option<&T> {
        self.0.connection.as_ref()?.state.get_or_init(|| Box::<T>::default()).downcast_ref()
    }
}

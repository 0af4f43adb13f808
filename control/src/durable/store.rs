//! What the reconciler knows of a stored value.

use tokio::sync::watch;

/// What the reconciler asks of a backend.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Request<T> {
    /// Counts the changes between active and standby. Another replica may have written before each change.
    pub(crate) tenure: u64,
    /// `None`: the value is only read.
    pub(crate) wanted: Option<T>,
}

/// What a backend has after a request.
#[derive(Debug)]
pub(crate) struct Response<T> {
    pub(crate) tenure: u64,
    /// The value, or why it cannot be read or written.
    pub(crate) value: Result<T, String>,
}

#[derive(Debug, Default)]
pub(crate) struct Store<T> {
    requests: watch::Sender<Request<T>>,
    /// The value of the last response, which may be outdated.
    value: Option<T>,
    error: Option<String>,
    tenure: u64,
    has_backend: bool,
    is_leading: bool,
    /// True if this replica has been active ever since the value was read.
    is_current: bool,
}

impl<T: PartialEq> Store<T> {
    /// Returns the requests for a backend. The store is loading until that backend has answered.
    pub(crate) fn attach_backend(&mut self) -> watch::Receiver<Request<T>> {
        self.has_backend = true;
        self.requests()
    }

    /// Returns the latest request, and its changes.
    pub(crate) fn requests(&self) -> watch::Receiver<Request<T>> {
        self.requests.subscribe()
    }

    pub(crate) fn set_leading(&mut self, is_leading: bool) {
        if std::mem::replace(&mut self.is_leading, is_leading) != is_leading {
            self.tenure += 1;
            self.is_current = false;
        }
    }

    /// Asks for a value to be stored. It replaces the stored value, so that is read first.
    pub(crate) fn request(&self, wanted: Option<T>) {
        let request = Request { tenure: self.tenure, wanted: wanted.filter(|_| self.is_current) };
        if *self.requests.borrow() != request {
            self.requests.send_replace(request);
        }
    }

    pub(crate) fn receive(&mut self, response: Response<T>) {
        self.error = response.value.as_ref().err().cloned();
        if let Ok(value) = response.value {
            self.value = Some(value);
            self.is_current = self.is_leading && response.tenure == self.tenure;
        }
    }

    /// Returns true if there is a backend, which has not answered yet.
    pub(crate) fn is_loading(&self) -> bool {
        self.value.is_none() && self.error.is_none() && self.has_backend
    }

    /// Returns the value as it was last read.
    pub(crate) fn last(&self) -> Option<&T> {
        self.value.as_ref()
    }

    /// Returns the stored value, unless another replica may have changed it.
    pub(crate) fn current(&self) -> Option<&T> {
        self.last().filter(|_| self.is_current)
    }

    /// Returns why the last request has failed.
    pub(crate) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_becomes_active_reads_the_store_before_it_trusts_or_writes_it() {
        let mut store = Store::default();
        store.set_leading(true);
        for (tenure, is_current) in [(0, false), (1, true)] {
            store.receive(Response { tenure, value: Ok(1) });
            store.request(Some(2));
            assert_eq!(store.current().is_some(), is_current);
            assert_eq!(store.requests.borrow().wanted.is_some(), is_current);
        }
        store.set_leading(false);
        assert_eq!(store.current(), None);
    }
}

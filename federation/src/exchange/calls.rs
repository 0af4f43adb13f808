//! Delivers calls to the local control plane. The member says which cluster a call came from, and control decides what
//! that cluster may ask for.

use std::time::Duration;

use isthmus_base::pending::Pending;
use isthmus_wire::federation::{ControlCall, ControlResponse};
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// The time in which a control plane has to respond.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The largest body of a call, in bytes.
const MAX_CALL_SIZE: usize = 16 << 10;
/// The number of calls that can wait for a replica.
const QUEUE: usize = 16;

/// The replicas of the local control plane.
#[derive(Default)]
pub struct Controls {
    replicas: Mutex<Vec<mpsc::Sender<ControlCall>>>,
    pending: Pending<ControlResponse>,
}

impl Controls {
    /// Adds a replica, and returns its calls.
    pub fn subscribe(&self) -> mpsc::Receiver<ControlCall> {
        let (sender, calls) = mpsc::channel(QUEUE);
        let mut replicas = self.replicas.lock();
        replicas.retain(|replica| !replica.is_closed());
        replicas.push(sender);
        calls
    }

    /// Passes the response of a replica to the caller.
    pub fn respond(&self, response: ControlResponse) {
        self.pending.complete(response.id, response);
    }

    /// Offers a call to one replica after the other. One that does not respond may have acted, so it is the last.
    pub(crate) async fn call(&self, from: &str, call: ControlCall) -> ControlResponse {
        if call.body.len() > MAX_CALL_SIZE {
            return ControlResponse::default();
        }
        let replicas = self.replicas.lock().clone();
        for replica in replicas {
            let Some((id, response)) = self.pending.begin() else { break };
            let call = ControlCall { id, from: from.to_owned(), to: String::new(), body: call.body.clone() };
            if replica.try_send(call).is_err() {
                continue;
            }
            match tokio::time::timeout(CALL_TIMEOUT, response).await {
                Ok(Ok(ControlResponse { body: None, .. })) => {}
                Ok(Ok(response)) => return response,
                _ => break,
            }
        }
        ControlResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_call_goes_on_until_a_replica_handles_it_and_names_its_real_sender() {
        let controls = Controls::default();
        let [mut standby, mut active, mut third] = [(); 3].map(|()| controls.subscribe());
        let replicas = async {
            controls.respond(ControlResponse { id: standby.recv().await.unwrap().id, body: None });
            let call = active.recv().await.unwrap();
            controls.respond(ControlResponse { id: call.id, body: Some(call.from.into()) });
        };
        let call = ControlCall { from: "east".into(), ..ControlCall::default() };
        let (response, ()) = tokio::join!(controls.call("west", call), replicas);
        assert_eq!(response.body.unwrap(), b"west");
        assert!(third.try_recv().is_err());
    }
}

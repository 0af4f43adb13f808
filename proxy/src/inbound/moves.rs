//! The server's side of a movable stream: it takes the legs that the client opens, and waits for one if its leg is lost.
//!
//! The TLS session above stays the same, and with it the client's identity and the permits that a policy can revoke.

use std::{io::Write, pin::pin, time::Duration};

use isthmus_http::ReadAhead;
use isthmus_wire::{
    frame::{self, Kind},
    movable::{Move, StreamKey},
    tunnel::{Resume, ResumeResponse},
};
use tokio::{net::TcpStream, time::Instant};

use super::Session;
use crate::{
    upstream::{
        movable::{Arrival, Driver, Registration, Role, stream_key},
        preface::read_frame,
    },
    worker::Worker,
};

/// A server without a leg waits this much longer than the outage timeout, because its client may notice the loss later.
const REPAIR_MARGIN: Duration = Duration::from_secs(10);

/// Starts the driver of a session, if its stream is movable.
pub(super) fn start(worker: &Worker, session: &mut Session) {
    let (channel, tls) = session.get_mut();
    let Some(driver) = channel.start(Role::Server) else { return };
    let Some(key) = stream_key(tls) else { return };
    let registration = worker.shared.movable_streams.register(key);
    // A drain also waits for the delivery of the last bytes.
    let in_flight = worker.shared.in_flight.enter();
    isthmus_http::task::spawn(async move {
        driver.run(pin!(take_legs(&driver, &registration))).await;
        drop(driver);
        drop(in_flight);
    });
}

/// Reads the request of a new leg, and passes the socket to the worker of its stream.
pub(super) async fn pass_on(worker: &Worker, mut socket: TcpStream) -> std::io::Result<()> {
    let request: Resume = read_frame(&mut socket, Kind::Resume).await?;
    if let Err(socket) = worker.shared.movable_streams.deliver(&request, socket.into_std()?) {
        refuse(&socket, "the endpoint's proxy does not have the connection");
    }
    Ok(())
}

/// Returns when the stream has been without a leg for too long.
async fn take_legs(driver: &Driver, registration: &Registration) {
    let mut deadline = None;
    loop {
        let given_up = async {
            driver.leg_lost().await;
            let patience = driver.stream().outage_timeout().unwrap_or_default() + REPAIR_MARGIN;
            tokio::time::sleep_until(*deadline.get_or_insert_with(|| Instant::now() + patience)).await;
        };
        let arrival = tokio::select! {
            biased;
            arrival = registration.next() => arrival,
            () = given_up => return,
        };
        if take_leg(driver, &registration.key, arrival) {
            deadline = None;
        }
    }
}

fn take_leg(driver: &Driver, key: &StreamKey, arrival: Arrival) -> bool {
    let Arrival { socket, number, client, is_lane } = arrival;
    let Some(kind) = driver.stream().decide(client) else {
        refuse(&socket, "more bytes were on their way than the proxies keep for a repair");
        return false;
    };
    if is_lane && kind != Move::Handover {
        refuse(&socket, "the connection needs a repair, which only a tunnel may carry");
        return false;
    }
    let response = key.response(number, kind, driver.stream().received());
    if !respond(&socket, &response) {
        return false;
    }
    let Ok(socket) = TcpStream::from_std(socket) else { return false };
    if is_lane {
        driver.mark_lane(number);
    }
    driver.adopt(Box::new(ReadAhead::new(socket)), number, kind, client.received)
}

fn refuse(socket: &std::net::TcpStream, reason: &str) {
    respond(socket, &ResumeResponse { refusal: reason.to_owned(), ..ResumeResponse::default() });
}

/// Returns true if the response is sent. It is the first thing on its socket, so it never has to wait.
fn respond(mut socket: &std::net::TcpStream, response: &ResumeResponse) -> bool {
    frame::encode(Kind::ResumeResponse, response).is_ok_and(|frame| socket.write_all(&frame).is_ok())
}

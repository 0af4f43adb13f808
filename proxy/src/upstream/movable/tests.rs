//! Both ends of a stream with their drivers, on pipes and in virtual time.

use std::{future::pending, io::ErrorKind, pin::pin, rc::Rc, sync::atomic::Ordering::Relaxed, time::Duration};

use isthmus_http::{Transport, task::spawn};
use isthmus_wire::movable::{ALPN_OFFER, Move, Position, StreamKey};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    task::LocalSet,
    time::{sleep, timeout},
};

use super::{Channel, Driver, KeptBytes, Registry, Role, window::FLOOR};

struct End {
    channel: Channel<DuplexStream>,
    driver: Rc<Driver>,
}

fn start(socket: DuplexStream, role: Role) -> End {
    start_in(&KeptBytes::default(), socket, role)
}

/// Only a server announces version 2.
fn start_in(workload: &KeptBytes, socket: DuplexStream, role: Role) -> End {
    let mut channel = Channel::accept(socket, workload, |name| role == Role::Server || name == ALPN_OFFER);
    let driver = Rc::new(channel.start(role).unwrap());
    let running = Rc::clone(&driver);
    spawn(async move { running.run(pin!(pending::<()>())).await });
    End { channel, driver }
}

fn connected() -> (End, End) {
    let (near, far) = duplex(1000);
    (start(near, Role::Client), start(far, Role::Server))
}

fn change_leg(client: &Driver, server: &Driver, number: u64, wanted: Move) {
    let (near, far) = duplex(1000);
    let position = client.stream().position(wanted);
    let kind = server.stream().decide(position).unwrap();
    let received = server.stream().received();
    assert!(server.adopt(Box::new(far), number, kind, position.received));
    assert!(client.adopt(Box::new(near), number, kind, received));
}

async fn run(test: impl Future<Output = ()>) {
    timeout(Duration::from_secs(60), LocalSet::new().run_until(test)).await.expect("a task was not woken");
}

#[tokio::test(start_paused = true)]
async fn the_last_bytes_of_a_dropped_session_arrive_through_moves() {
    run(async {
        let (mut client, mut server) = connected();
        let sent: Vec<_> = (0..100_000_u32).map(|index| (index % 251) as u8).collect();
        client.channel.shutdown().await.unwrap();
        server.channel.write_all(&sent).await.unwrap();
        drop(server.channel);
        let mut received = vec![0; 60_000];
        for (number, part) in (1..).zip(received.chunks_mut(10_000)) {
            client.channel.read_exact(part).await.unwrap();
            change_leg(
                &client.driver,
                &server.driver,
                number,
                if number % 2 == 0 { Move::Handover } else { Move::Repair },
            );
        }
        client.channel.read_to_end(&mut received).await.unwrap();
        assert!(received == sent);
        sleep(Duration::from_millis(1)).await;
        assert_eq!([&client.driver, &server.driver].map(Rc::strong_count), [1, 1], "both tasks have ended");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_client_knows_of_the_orderly_end_of_its_leg_until_it_has_another() {
    run(async {
        let (near, far) = duplex(1000);
        let client = start(near, Role::Client);
        drop(far);
        sleep(Duration::from_millis(1)).await;
        assert!(client.driver.stream().needs_leg() && client.driver.has_leg_ended());
        let (near, _far) = duplex(1000);
        assert!(client.driver.adopt(Box::new(near), 1, Move::Repair, 0));
        assert!(!client.driver.has_leg_ended());
    })
    .await;
}

/// Returns a workload whose other streams hold all its memory.
fn exhausted() -> KeptBytes {
    let workload = KeptBytes::default();
    workload.in_windows.store(1 << 30, Relaxed);
    workload.read_ahead.store(1 << 30, Relaxed);
    workload
}

/// Connects a client to a server in `workload`, by a leg that holds many small windows.
fn connected_by_long_leg(workload: &KeptBytes) -> (End, End) {
    let (near, far) = duplex(4 << 20);
    (start(near, Role::Client), start_in(workload, far, Role::Server))
}

fn megabyte() -> Vec<u8> {
    (0..1_u32 << 20).map(|index| (index % 251) as u8).collect()
}

async fn write_megabyte(mut to: impl tokio::io::AsyncWrite + Unpin) {
    for record in megabyte().chunks(16 << 10) {
        to.write_all(record).await.unwrap();
    }
    to.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_stalled_reader_stops_its_sender_and_survives_a_repair_although_the_workload_has_no_memory() {
    run(async {
        let (mut client, server) = connected_by_long_leg(&exhausted());
        spawn(write_megabyte(server.channel));
        sleep(Duration::from_secs(5)).await;
        assert!(server.driver.stream().carried() < FLOOR as u64);
        change_leg(&client.driver, &server.driver, 1, Move::Repair);
        let mut received = vec![];
        let reading = timeout(Duration::from_millis(1), client.channel.read_to_end(&mut received));
        reading.await.expect("the sender waits for ticks").unwrap();
        assert!(received == megabyte());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_echo_goes_on_while_its_acknowledgements_wait_behind_unread_data() {
    run(async {
        for read_ahead_by_others in [0, 1 << 30] {
            let workload = exhausted();
            workload.read_ahead.store(read_ahead_by_others, Relaxed);
            let (client, server) = connected_by_long_leg(&workload);
            spawn(async move {
                let (mut from, mut to) = tokio::io::split(server.channel);
                tokio::io::copy(&mut from, &mut to).await.unwrap();
            });
            let (mut from, to) = tokio::io::split(client.channel);
            spawn(write_megabyte(to));
            sleep(Duration::from_secs(5)).await;
            assert!(workload.read_ahead.load(Relaxed) <= (1 << 30) + (8 << 10));
            let mut received = vec![];
            let reading = timeout(Duration::from_millis(1), from.read_to_end(&mut received));
            reading.await.expect("the echo waits for ticks").unwrap();
            assert!(received == megabyte());
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_reset_behind_unread_data_reaches_the_server_on_a_new_leg() {
    run(async {
        let (mut client, mut server) = connected_by_long_leg(&KeptBytes::default());
        client.channel.write_all(&megabyte()).await.unwrap();
        sleep(Duration::from_millis(1)).await;
        client.channel.reset();
        drop(client.channel);
        assert!(client.driver.is_reset_buried());
        let position = client.driver.stream().position(Move::Repair);
        assert_eq!(server.driver.stream().decide(position), Some(Move::Repair));
        let (near, far) = duplex(1000);
        assert!(server.driver.adopt(Box::new(far), 1, Move::Repair, position.received));
        sleep(Duration::from_millis(1)).await;
        Driver::repeat_reset(Box::new(near));
        sleep(Duration::from_millis(1)).await;
        assert_eq!(Rc::strong_count(&server.driver), 1, "its task has ended");
        assert_eq!(server.channel.read_to_end(&mut vec![]).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_session_that_is_dropped_with_unread_data_in_both_directions_counts_as_a_buried_reset() {
    run(async {
        let (mut client, mut server) = connected_by_long_leg(&KeptBytes::default());
        client.channel.write_all(&megabyte()).await.unwrap();
        server.channel.write_all(&megabyte()).await.unwrap();
        drop(client.channel);
        sleep(Duration::from_millis(1)).await;
        assert!(client.driver.is_reset_buried());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_sender_does_not_wait_for_a_peer_of_version_1() {
    run(async {
        let (near, _far) = duplex(4 << 20);
        write_megabyte(start_in(&exhausted(), near, Role::Client).channel).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_nobody_reads_is_handed_over_and_keeps_nothing() {
    run(async {
        let (client, mut server) = connected();
        server.channel.write_all(b"session ticket").await.unwrap();
        change_leg(&client.driver, &server.driver, 1, Move::Handover);
        sleep(Duration::from_secs(3)).await;
        assert!(client.driver.stream().is_settled());
        assert_eq!(server.driver.stream().memory(), 0);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_reset_is_neither_repaired_nor_taken_for_an_end() {
    run(async {
        let (mut client, mut server) = connected();
        server.channel.write_all(b"go away").await.unwrap();
        server.channel.reset();
        drop(server.channel);
        let mut received = vec![];
        assert_eq!(client.channel.read_to_end(&mut received).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_eq!(received, b"go away");
        assert!(client.channel.shutdown().await.is_err());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_ping_is_answered_across_a_handover_although_no_session_reads() {
    run(async {
        let (client, server) = connected();
        client.driver.ping();
        assert!(client.driver.stream().awaits_peer());
        change_leg(&client.driver, &server.driver, 1, Move::Handover);
        sleep(Duration::from_millis(1)).await;
        assert!(!client.driver.stream().awaits_peer());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_server_waits_for_a_repair_after_the_orderly_end_of_a_lane_only() {
    run(async {
        for is_lane in [false, true] {
            let (mut near, far) = duplex(1000);
            let mut server = start(far, Role::Server);
            server.driver.mark_lane(if is_lane { 0 } else { 1 });
            let start_record = near.read_u64().await.unwrap();
            near.write_u64(start_record).await.unwrap();
            near.shutdown().await.unwrap();
            assert_eq!(timeout(Duration::from_secs(1), server.channel.read_u8()).await.is_err(), is_lane);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_write_of_any_small_size_arrives_at_once_without_a_flush_and_before_a_reset() {
    run(async {
        for size in 1..40 {
            let (mut client, mut server) = connected();
            let mut bytes = vec![7; size];
            sleep(Duration::from_millis(1)).await;
            client.channel.write_all(&bytes).await.unwrap();
            timeout(Duration::from_millis(1), server.channel.read_exact(&mut bytes)).await.unwrap().unwrap();
            client.channel.write_all(&bytes).await.unwrap();
            client.channel.reset();
            drop(client.channel);
            server.channel.read_exact(&mut bytes).await.unwrap();
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_write_arrives_at_once_and_before_a_reset_although_more_was_expected() {
    run(async {
        let (mut client, mut server) = connected();
        sleep(Duration::from_millis(1)).await;
        client.channel.expect_more();
        client.channel.write_u8(1).await.unwrap();
        assert_eq!(timeout(Duration::from_millis(1), server.channel.read_u8()).await.unwrap().unwrap(), 1);
        client.channel.expect_more();
        client.channel.write_u8(2).await.unwrap();
        client.channel.reset();
        drop(client.channel);
        assert_eq!(server.channel.read_u8().await.unwrap(), 2);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn only_a_small_write_waits_for_an_expected_end() {
    run(async {
        for (size, sent_at_once) in [(300, 0), (20_000, 20_000)] {
            let (near, _far) = duplex(64 << 10);
            let mut server = start(near, Role::Server);
            server.channel.write_u8(0).await.unwrap();
            server.channel.expect_more();
            server.channel.write_all(&vec![7; size]).await.unwrap();
            server.channel.flush().await.unwrap();
            assert_eq!(server.driver.stream().carried(), 1 + sent_at_once);
            server.channel.shutdown().await.unwrap();
            assert_eq!(server.driver.stream().carried(), 1 + size as u64);
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_end_is_acknowledged_after_a_tick_if_the_other_direction_stays_open() {
    run(async {
        let (mut client, _server) = connected();
        client.channel.shutdown().await.unwrap();
        sleep(Duration::from_millis(1)).await;
        assert!(!client.driver.stream().is_delivered());
        sleep(Duration::from_secs(2)).await;
        assert!(client.driver.stream().is_delivered());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_is_larger_than_the_socket_is_sent_while_the_session_reads() {
    run(async {
        let (near, far) = duplex(1000);
        let mut client = start(near, Role::Client);
        let mut server = Channel::accept(far, &KeptBytes::default(), |_| true);
        spawn(async move {
            client.channel.read_exact(&mut [0; 5000]).await.unwrap();
            client.channel.write_u8(1).await.unwrap();
        });
        server.write_all(&[0; 5000]).await.unwrap();
        server.flush().await.unwrap();
        assert_eq!(server.read_u8().await.unwrap(), 1);
    })
    .await;
}

#[tokio::test]
async fn a_server_that_ignores_the_offer_gets_and_sends_plain_bytes() {
    let (near, mut far) = duplex(64);
    let mut channel = Channel::Offered(near, KeptBytes::default());
    far.write_u16(0x1603).await.unwrap();
    assert_eq!(channel.read_u16().await.unwrap(), 0x1603);
    assert!(channel.start(Role::Client).is_none());
    channel.write_u16(0x1703).await.unwrap();
    assert_eq!(far.read_u16().await.unwrap(), 0x1703);
}

#[tokio::test]
async fn a_leg_reaches_its_stream_only_once_and_only_with_the_key() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = || std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let key = StreamKey::derive(|_, _| Ok::<(), ()>(())).unwrap();
    let request = |leg| key.request(leg, Position { received: 0, oldest: 0, hands_over: None });
    let registry = Registry::default();
    let registration = registry.register(key.clone());
    let mut forged = request(1);
    forged.leg = 9;
    assert!(registry.deliver(&forged, socket()).is_err());
    let first = socket();
    let first_address = first.local_addr().unwrap();
    registry.deliver(&request(2), first).unwrap();
    for repeated in [request(2), request(1)] {
        registry.deliver(&repeated, socket()).expect("a refusal would end the stream at its client");
    }
    let arrival = registration.next().await;
    assert_eq!((arrival.number, arrival.socket.local_addr().unwrap()), (2, first_address));
    drop(registration);
    assert!(registry.deliver(&request(3), socket()).is_err());
}

//! No stream depends on another one being read.

use isthmus_gateway::transport::Transport;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
};

use crate::{
    links::link::{Ends, Link, expect_reset, reset, wait_until},
    support::{LIMIT, Running},
};

/// Together their windows in the transport would be many times that of a tunnel.
const STALLED: usize = 40;

async fn write_until_broken(mut to: TcpStream) {
    let bytes = vec![0; 65_536];
    while to.write_all(&bytes).await.is_ok() {}
}

fn stalled_streams(gateway: &Running) -> usize {
    gateway.context.tunnels.all().iter().map(|tunnel| tunnel.stalled_streams()).sum()
}

#[tokio::test]
async fn stalled_streams_in_both_directions_hold_up_no_other_one_and_stay_within_the_budget() {
    for transport in [Transport::Quic, Transport::Tcp] {
        let mut link = Link::new(&[transport], |config| config.stream_memory_mib = 16).await;
        let mut writers = JoinSet::new();
        let mut readers = Vec::new();
        for _ in 0..STALLED {
            let download = link.connect().await;
            let upload = link.connect().await;
            writers.spawn(write_until_broken(download.server));
            writers.spawn(write_until_broken(upload.client));
            readers.extend([download.client, upload.server]);
        }
        for gateway in [&link.east_gateway, &link.west_gateway] {
            wait_until("all streams stall", || stalled_streams(gateway) == STALLED).await;
            let pressure = gateway.context.budget.pressure();
            assert!(pressure.used <= pressure.budget, "{pressure:?}");
        }
        link.connect().await.expect_to_carry().await;
        link.connect_back().await.expect_to_carry().await;
        let is_named = |path: &isthmus_runtime::feed::PathReport| {
            path.state == "up" && path.findings.iter().any(|finding| finding.kind == "stalledStreams")
        };
        link.east_gateway.wait_for_report("stalled", is_named).await;

        let mut resumed = vec![0; 12_000_000];
        tokio::time::timeout(LIMIT, readers[0].read_exact(&mut resumed)).await.unwrap().expect("a reader can go on");
        readers.into_iter().for_each(reset);
        tokio::time::timeout(LIMIT, writers.join_all()).await.expect("the writers learn that their readers left");
        wait_until("the memory is returned", || link.east_gateway.context.budget.pressure().used == 0).await;
    }
}

#[tokio::test]
async fn beyond_the_budget_stalled_streams_are_reset_and_others_go_on() {
    // Below the range of the setting, so that few streams exceed it.
    let link = Link::new(&[Transport::Quic], |config| config.stream_memory_mib = 1).await;
    let mut writers = JoinSet::new();
    let mut readers = Vec::new();
    for _ in 0..2 * STALLED {
        let download = link.connect().await;
        writers.spawn(write_until_broken(download.server));
        readers.push(download.client);
    }
    tokio::time::timeout(LIMIT, writers.join_next()).await.expect("a stream is reset");
    assert!(link.east_gateway.context.metrics.evicted_streams.get() > 0);
    wait_until("the rest stalls", || {
        stalled_streams(&link.east_gateway)
            == link.east_gateway.context.tunnels.all().iter().map(|tunnel| tunnel.streams()).sum::<usize>()
    })
    .await;
    link.connect().await.expect_to_carry().await;
}

#[tokio::test]
async fn a_writer_that_leaves_while_it_has_no_credit_ends_its_stream() {
    let link = Link::new(&[Transport::Quic], |_| ()).await;
    let Ends { client, server } = link.connect().await;
    socket2::SockRef::from(&client).set_linger(Some(std::time::Duration::ZERO)).unwrap();
    let writer = tokio::spawn(write_until_broken(client));
    wait_until("the stream stalls", || stalled_streams(&link.west_gateway) == 1).await;
    writer.abort();
    wait_until("the stream ends", || link.west_gateway.context.budget.pressure().waiting == 0).await;
    expect_reset(server).await;
}

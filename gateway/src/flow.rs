//! Flow control that keeps streams independent of each other, within one budget of memory.
//!
//! QUIC and HTTP/2 give all streams of a connection the same window, and unread bytes also hold the window of the
//! connection. So a few stopped readers would either stop the tunnel or take 8 MiB each. Gateways of version 2 therefore
//! read every stream as its bytes arrive, and limit the sender themselves: it sends only as many bytes as it has
//! *credit* for, and the receiver grants new credit on the control stream when its own reader has taken bytes.
//!
//! | module | contents |
//! | --- | --- |
//! | [`window`] | decides how much credit a stream gets |
//! | [`credits`] | the credit that the peer has granted to the streams of a tunnel |
//! | [`backlog`] | the bytes that the reader of a stream has not taken yet |
//! | [`payload_queue`] | the payloads of a UDP flow that wait for their next hop |
//! | [`budget`] | the memory of all backlogs and queues |

pub mod backlog;
pub mod budget;
pub mod credits;
pub mod payload_queue;
pub mod window;

//! Decisions of a proxy on one request: its route, the cluster and endpoint that serve it, and whether it is retried.
//!
//! | module | decision |
//! | --- | --- |
//! | [`path`] | the normal form of its path, and how else servers may read it |
//! | [`authorization`], [`claims`] | whether the policies of the destination allow it |
//! | [`route`] | the route of a request, and one of its destinations |
//! | [`filter`], [`rate_limit`] | the limits and changes that apply to it, and whether it gets a token |
//! | [`headers`] | the headers that may be changed, and their new values |
//! | [`compression`] | whether its response is compressed, and with which coding |
//! | [`priority`] | the order in which a client tries localities and clusters |
//! | [`balance`], [`hash_table`] | the endpoint within a priority |
//! | [`route_latency`], [`response_body`] | whether it has failed if its caller gave up, before the head of the response or after it |
//! | [`offer`], [`remarks`], [`admission`], [`spill`] | whether an endpoint that is behind or failing declines it, and who is asked next |
//! | [`outlier`] | the endpoints that are ejected because their requests fail |
//! | [`response_flag`] | the reason for a failed request, and whether a retry is safe |
//! | [`retry`], [`retry_budget`] | whether an attempt is repeated, and the number of retries |
//! | [`external_hosts`] | the ServiceEntry that a connection is for |

pub mod admission;
pub mod authorization;
pub mod balance;
pub mod claims;
pub mod compression;
pub mod external_hosts;
pub mod filter;
pub mod hash_table;
pub mod headers;
pub mod ingress;
#[doc(hidden)]
pub mod internal;
pub mod offer;
pub mod outlier;
pub mod path;
pub mod priority;
pub mod rate_limit;
pub mod remarks;
pub mod response_body;
pub mod response_flag;
pub mod retry;
pub mod retry_budget;
pub mod route;
pub mod route_latency;
mod route_table;
pub mod spill;

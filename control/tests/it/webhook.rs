//! The webhooks over real TLS, called as by the API server, by operators and by hostile clients.

mod injection;
mod overload;
mod server;
mod validation;

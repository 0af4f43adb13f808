//! The messages, client and server of the gRPC echo, generated from `proto/echo.proto`.
#![allow(missing_docs, clippy::all)]

tonic::include_proto!("isthmus.demo.v1");

//! Tests of traffic capture with real rules and programs, in pods that are network namespaces. They need root.

mod ambient;
mod down_pods;
mod egress;
mod mesh;
mod network;
mod node_agent;
mod pod_networks;
mod remote_service;
mod rules;
mod security;
mod traffic;

//! The emulated network, with real network namespaces. These tests need root and TUN devices, and fail without them.

mod network;

mod mesh;

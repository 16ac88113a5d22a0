//! What HTTP/2 connections of clients and to nodes have in common. The `h2` crate implements the protocol.

pub(crate) mod grpc;

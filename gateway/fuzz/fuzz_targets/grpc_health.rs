//! Parses replies to gRPC health checks.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| kenger_gateway::fuzzing::check_grpc_health(bytes));

//! Reads headers of the PROXY protocol.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| kenger_gateway::fuzzing::check_proxy_header(bytes));

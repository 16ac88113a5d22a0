//! Converts HTTP/2 requests for HTTP/1 nodes.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| kenger_gateway::fuzzing::check_http2_request(bytes));

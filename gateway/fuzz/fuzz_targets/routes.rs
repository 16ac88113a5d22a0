//! Reads the keys of routes, and matches a request.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| kenger_gateway::fuzzing::check_routes(bytes));

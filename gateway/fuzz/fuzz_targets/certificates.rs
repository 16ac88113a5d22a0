//! Reads uploaded certificates and keys.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| kenger_gateway::fuzzing::check_certificates(bytes));

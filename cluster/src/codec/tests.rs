//! Damaged, unknown and oversized messages are refused before their payload is decoded.

pub(crate) mod golden;

use std::collections::BTreeMap;
use std::io;

use kenger_state::Schema;
use serde::{Deserialize, Serialize};

use super::envelope::checksum_of;
use super::error::CodecError;
use super::{HEADER_BYTES, Kind, check_stream, decode, decode_stream, encode, schema_of, write_stream};

fn sample() -> BTreeMap<String, Vec<u64>> {
    (0..20).map(|n| (format!("key-{n}"), (0..n).map(|m| m * 1_000_003).collect())).collect()
}

#[test]
fn decoding_restores_the_encoded_value() {
    let envelope = encode(Kind::LogEntry, &sample()).unwrap();
    assert_eq!(decode::<BTreeMap<String, Vec<u64>>>(Kind::LogEntry, &envelope).unwrap(), sample());
}

#[test]
fn a_flipped_bit_anywhere_is_detected() {
    let envelope = encode(Kind::Vote, &sample()).unwrap();
    for bit in 0..envelope.len() * 8 {
        let mut damaged = envelope.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let outcome = decode::<BTreeMap<String, Vec<u64>>>(Kind::Vote, &damaged);
        assert!(outcome.is_err(), "the flipped bit {bit} was not detected");
    }
}

#[test]
fn a_truncated_envelope_is_refused() {
    let envelope = encode(Kind::Vote, &sample()).unwrap();
    for length in 0..envelope.len() {
        assert!(decode::<BTreeMap<String, Vec<u64>>>(Kind::Vote, &envelope[..length]).is_err());
    }
}

#[test]
fn trailing_bytes_are_refused() {
    // The checksum is right, so only the decoder can notice the second number.
    let envelope = encode(Kind::LogId, &(7_u64, 8_u64)).unwrap();
    let outcome = decode::<u64>(Kind::LogId, &envelope);
    assert!(matches!(outcome, Err(CodecError::Malformed { kind: Kind::LogId, .. })), "{outcome:?}");
}

#[test]
fn an_envelope_of_another_kind_is_refused() {
    let envelope = encode(Kind::LogId, &7_u64).unwrap();
    let outcome = decode::<u64>(Kind::Vote, &envelope);
    assert_eq!(outcome, Err(CodecError::Kind { found: Kind::LogId as u16, expected: Kind::Vote }));
}

/// Returns the envelope with a correct checksum.
pub(crate) fn with_checksum(mut envelope: Vec<u8>) -> Vec<u8> {
    let checksum = checksum_of(&envelope);
    envelope[8..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    envelope
}

#[test]
fn messages_of_newer_releases_are_not_reported_as_damaged() {
    let written = encode(Kind::LogId, &7_u64).unwrap();
    for (place, newer) in [(4, CodecError::Newer(99)), (6, CodecError::UnknownKind(99))] {
        let mut envelope = written.clone();
        envelope[place] = 99;
        assert_eq!(decode::<u64>(Kind::LogId, &envelope), Err(CodecError::Checksum));
        assert_eq!(decode::<u64>(Kind::LogId, &with_checksum(envelope)), Err(newer.clone()));
        assert_eq!(io::Error::from(newer).kind(), io::ErrorKind::Unsupported);
    }
    assert_eq!(io::Error::from(CodecError::Checksum).kind(), io::ErrorKind::InvalidData);
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Old {
    name: String,
    port: u16,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Grown {
    name: String,
    port: u16,
    #[serde(with = "kenger_state::since::v2")]
    zone: Option<String>,
}

#[test]
fn a_new_field_changes_no_bytes_until_it_has_a_value() {
    let encode_all = |value: &[Grown]| encode(Kind::LogEntry, value).unwrap();
    let plain = || Grown { name: "a".into(), port: 80, zone: None };
    let old = [Old { name: "a".into(), port: 80 }, Old { name: "a".into(), port: 80 }];
    let bytes = encode(Kind::LogEntry, &old[..]).unwrap();
    assert_eq!(encode_all(&[plain(), plain()]), bytes);
    assert_eq!(decode::<Vec<Grown>>(Kind::LogEntry, &bytes).unwrap(), [plain(), plain()]);

    let used = [plain(), Grown { zone: Some("b".into()), ..plain() }];
    let bytes = encode_all(&used);
    assert_eq!(schema_of(&bytes), Some(Schema::V2));
    assert_eq!(decode::<Vec<Grown>>(Kind::LogEntry, &bytes).unwrap(), used);
}

#[test]
fn a_payload_over_the_limit_of_its_kind_is_neither_encoded_nor_decoded() {
    let max = usize::try_from(Kind::Vote.payload_max_bytes()).unwrap();
    let too_much = vec![7_u8; max + 1];
    assert!(matches!(encode(Kind::Vote, &too_much), Err(CodecError::TooLarge { kind: Kind::Vote, .. })));

    let mut envelope = encode(Kind::LogEntry, &too_much).unwrap();
    envelope[6..8].copy_from_slice(&(Kind::Vote as u16).to_le_bytes());
    let outcome = decode::<Vec<u8>>(Kind::Vote, &envelope);
    assert!(matches!(outcome, Err(CodecError::TooLarge { kind: Kind::Vote, .. })), "{outcome:?}");
}

#[test]
fn a_false_length_is_refused_before_memory_is_allocated() {
    // A payload that claims a string of 2^60 bytes.
    let envelope = with_checksum(encode(Kind::LogEntry, &[253_u8, 0, 0, 0, 0, 0, 0, 0, 16]).unwrap());
    assert!(decode::<String>(Kind::LogEntry, &envelope).is_err());
}

#[test]
fn decoding_a_stream_restores_the_written_value() {
    let mut bytes = Vec::new();
    let written = write_stream(Kind::SnapshotBody, &sample(), kenger_state::Schema::V1, &mut bytes).unwrap();
    let length = bytes.len() as u64;
    assert_eq!(check_stream(Kind::SnapshotBody, length, bytes.as_slice()).unwrap(), written);
    let read: BTreeMap<String, Vec<u64>> =
        decode_stream(Kind::SnapshotBody, length, bytes.as_slice()).unwrap();
    assert_eq!(read, sample());
}

#[test]
fn a_flipped_bit_anywhere_in_a_stream_is_detected_by_the_check() {
    let mut bytes = Vec::new();
    write_stream(Kind::SnapshotBody, &sample(), kenger_state::Schema::V1, &mut bytes).unwrap();
    for bit in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let outcome = check_stream(Kind::SnapshotBody, damaged.len() as u64, damaged.as_slice());
        assert!(outcome.is_err(), "the flipped bit {bit} was not detected");
    }
}

#[test]
fn a_truncated_stream_and_trailing_bytes_are_refused() {
    let mut bytes = Vec::new();
    write_stream(Kind::SnapshotBody, &sample(), kenger_state::Schema::V1, &mut bytes).unwrap();
    for length in 0..bytes.len() {
        let part = &bytes[..length];
        assert!(check_stream(Kind::SnapshotBody, part.len() as u64, part).is_err());
    }
    let mut bytes = Vec::new();
    write_stream(Kind::SnapshotBody, &(1_u64, 2_u64), kenger_state::Schema::V1, &mut bytes).unwrap();
    let outcome = decode_stream::<u64>(Kind::SnapshotBody, bytes.len() as u64, bytes.as_slice());
    assert_eq!(outcome.unwrap_err().kind(), io::ErrorKind::InvalidData);
}

#[test]
fn a_stream_over_the_limit_of_its_kind_is_not_written() {
    let too_much = vec![7_u8; usize::try_from(Kind::Vote.payload_max_bytes()).unwrap() + 1];
    let outcome = write_stream(Kind::Vote, &too_much, kenger_state::Schema::V1, io::sink());
    assert_eq!(outcome.unwrap_err().kind(), io::ErrorKind::FileTooLarge);
}

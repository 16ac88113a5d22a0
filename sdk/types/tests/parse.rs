//! The syntax of values that people write.

use std::time::Duration;

use kenger_types::api::RolloutRequest;
use kenger_types::split::SplitRule;
use kenger_types::{Share, TtlSeconds, Wait, parse};
use serde_json::{from_value, json};

#[test]
fn durations_have_one_syntax_in_text_and_json() {
    for text in ["90", "90s", "90S", " 90 sec\r\n", "1m30s", "1Min 30s", "1.5m", "90_000MS", "+90"] {
        assert_eq!(parse::duration(text), Ok(Duration::from_secs(90)), "{text:?}");
        assert_eq!(text.parse::<Wait>().unwrap().get().as_secs(), 90);
        assert_eq!(text.parse::<TtlSeconds>().unwrap().get(), 90);
        assert_eq!(from_value::<TtlSeconds>(json!(text)).unwrap().get(), 90);

        let body = json!({"ns": "web", "to": "v2", "step_seconds": text, "bake_seconds": null});
        let start: RolloutRequest = from_value(body).unwrap();
        assert_eq!((start.step_seconds, start.bake_seconds), (Some(90), None));
    }
    assert_eq!(parse::duration("0.5"), Ok(Duration::from_millis(500)));
}

#[test]
fn ambiguous_and_overflowing_durations_are_rejected() {
    for text in ["5M", "1H5M", "5 M"] {
        assert!(parse::duration(text).unwrap_err().0.contains("5m for minutes"), "{text}");
    }
    for text in ["", "s", "-1s", "1 30s", "1m30", "1,5s", "1:30", "1e3", "18446744073709551615s1000ms"] {
        assert!(parse::duration(text).is_err(), "{text}");
    }
    assert!(parse::seconds("500ms").unwrap_err().0.contains("whole number of seconds"));
}

#[test]
fn sizes_have_binary_units() {
    for text in ["1048576", "1_048_576 B", "1024k", "1M", "1mb", "1 MiB\n", "1Mi"] {
        assert_eq!(parse::size(text), Ok(1 << 20), "{text}");
    }
    for text in ["", "k", "-1", "1,024", "1.5M", "1Mbit", "_1", "18446744073709551615k"] {
        assert!(parse::size(text).is_err(), "{text}");
    }
}

#[test]
fn percentages_have_one_syntax_in_text_and_json() {
    for text in ["5", "5%", " 5 % ", "5.00％"] {
        assert_eq!(text.parse(), Ok(Share::percent(5)), "{text}");
        assert_eq!(from_value::<Share>(json!(text)).unwrap(), Share::percent(5));
    }
}

#[test]
fn a_rule_spells_versions_as_a_share_does() {
    let rule: SplitRule = "Header:x-old=yes=(none)".parse().unwrap();
    assert_eq!(rule.version.as_str(), "");
}

#[test]
fn lists_ignore_whitespace_and_a_trailing_comma_but_are_never_empty() {
    for text in ["1,2", " 1 ,\n2,\r\n", "1，2"] {
        assert_eq!(parse::list(text), Ok(vec![1, 2]), "{text}");
    }
    for text in ["", ",", "a,,b"] {
        assert!(parse::list::<String>(text).is_err(), "{text}");
    }
}

#[test]
fn a_comma_separates_metadata_only_before_a_key() {
    let two = [("version", "v2"), ("team", "a")];
    for (text, expected) in [
        ("version=v2,team=a", &two[..]),
        (" version = v2， team=a,\r\n", &two),
        ("tags=a,b,sig=x==,empty=", &[("tags", "a,b"), ("sig", "x=="), ("empty", "")]),
        (r"dn=cn=a\,ou=b", &[("dn", "cn=a,ou=b")]),
        (r#"json=["a=1","b=2"]"#, &[("json", r#"["a=1","b=2"]"#)]),
        ("paths=/a?x=1,/b?y=2", &[("paths", "/a?x=1,/b?y=2")]),
        ("separator=,", &[("separator", ",")]),
    ] {
        let pairs = parse::pairs(text).unwrap();
        let pairs: Vec<_> = pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        assert_eq!(pairs, expected);
    }
    for text in ["", "a", "a,b=1", "version=v2,team", "version=v2;team=a", "version=v2 team=a"] {
        assert!(parse::pairs(text).is_err(), "{text}");
    }
}

#[test]
fn text_is_utf8_or_utf16_with_a_byte_order_mark() {
    let text = "\u{feff}灰度 🐤\r\n";
    let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for bytes in [text.as_bytes(), &little, &big] {
        assert_eq!(parse::decode(bytes).unwrap(), "灰度 🐤\r\n");
    }

    assert!(parse::decode(&little[..5]).is_err());
    assert!(parse::decode(b"a = 1\n# \xbb\xd2").unwrap_err().0.contains("line 2"));
    assert!(parse::read_bytes(std::io::repeat(b'a')).is_err());
}

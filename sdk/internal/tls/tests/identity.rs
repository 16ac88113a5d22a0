//! Reads chains and keys as people save them, and names what is wrong with the others.

#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use kenger_tls::{Identity, certified_key};
use kenger_types::certificate::{Fingerprint, Source};
use rcgen::{CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};

struct Files {
    leaf: String,
    intermediate: String,
    root: String,
    key: String,
}

fn named(common_name: &str, hosts: &[&str]) -> CertificateParams {
    let mut params =
        CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

/// `change` gets the leaf and the intermediate.
fn issue(change: fn(&mut CertificateParams, &mut CertificateParams)) -> Files {
    let mut leaf = named("shop.test", &["*.Shop.test", "shop.test", "::1"]);
    let mut intermediate = named("Intermediate", &[]);
    change(&mut leaf, &mut intermediate);

    let [root_key, intermediate_key, key] = [(); 3].map(|()| KeyPair::generate().unwrap());
    let root = CertifiedIssuer::self_signed(named("Root", &[]), root_key).unwrap();
    let intermediate = CertifiedIssuer::signed_by(intermediate, intermediate_key, &root).unwrap();
    let leaf = leaf.signed_by(&key, &intermediate).unwrap();
    Files { leaf: leaf.pem(), intermediate: intermediate.pem(), root: root.pem(), key: key.serialize_pem() }
}

fn read(text: &str) -> Result<Identity, String> {
    let identity = Identity::from_pem(text)?;
    identity.check_usable("2030-01-01T00:00:00Z".parse()?)?;
    Ok(identity)
}

#[test]
fn order_duplicates_and_formatting_do_not_matter() {
    let Files { leaf, intermediate, root, key } = issue(|_, _| {});
    let chain = format!("{leaf}{intermediate}{root}");
    let clean = format!("{chain}{key}");

    for text in [
        format!("{key}{root}{intermediate}{leaf}"),
        format!("{leaf}{root}{key}{clean}"),
        format!("\u{feff}Bag Attributes\n    friendlyName: 商店\n{chain}\u{feff}{key}").replace('\n', "\r\n"),
        format!(r#"{{"Certificate": {chain:?}, "PrivateKey": {key:?}}}"#),
        clean.replace('\n', " "),
        clean.replace('\n', ""),
        clean.replace('\n', "\n\n\u{a0} "),
        clean.replace("PRIVATE", "RSA PRIVATE"),
    ] {
        let identity = read(&text).unwrap();
        let exported = identity.export();
        assert_eq!((&exported.chain, &exported.key), (&chain, &key));
        assert_eq!(identity.warnings(), [""; 0]);
        assert_eq!(identity.describe(Source::Uploaded).names, ["shop.test", "*.shop.test", "::1"]);
    }
}

#[test]
fn a_gap_in_the_chain_is_a_warning() {
    let Files { leaf, root, key, .. } = issue(|_, _| {});
    let warnings = read(&(leaf + &root + &key)).unwrap().warnings().join("\n");
    assert!(
        warnings.contains(r#"ignored the certificate "Root""#)
            && warnings.contains(r#"lacks the issuer "Intermediate""#)
    );
}

#[test]
fn errors_name_the_cause_and_never_quote_the_key() {
    let Files { leaf, intermediate, key, .. } = issue(|_, _| {});
    let other_key = issue(|_, _| {}).key;
    let bundle = |files: Files| files.leaf + &files.intermediate + &files.key;

    for (text, cause) in [
        (key.clone(), "no certificate"),
        (leaf.clone(), "no private key"),
        (format!("{leaf}{other_key}"), r#"does not belong to the certificate "shop.test""#),
        (format!("{intermediate}{key}"), "fullchain.pem"),
        (format!("{leaf}{key}{other_key}"), "2 private keys"),
        (format!("{leaf}{}{key}", &intermediate[..200]), "section 2 is truncated"),
        (leaf.repeat(33), "more than 32"),
        (
            bundle(issue(|leaf, _| leaf.not_after = date_time_ymd(2029, 1, 1))),
            r#""shop.test" expired at 2029-01-01"#,
        ),
        (bundle(issue(|_, ca| ca.not_after = date_time_ymd(2029, 1, 1))), r#""Intermediate" expired at"#),
        (bundle(issue(|leaf, _| leaf.not_before = date_time_ymd(2031, 1, 1))), "not valid before 2031-01-01"),
        (bundle(issue(|leaf, _| leaf.subject_alt_names.clear())), "subjectAltName"),
        (
            bundle(issue(|leaf, _| leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth])),
            "serverAuth",
        ),
    ] {
        let error = read(&text).err().unwrap();
        assert!(error.contains(cause), "{cause}: {error}");
        assert!(text.lines().filter(|line| line.len() == 64).all(|line| !error.contains(line)), "{error}");
    }
}

#[test]
fn a_gateway_rejects_a_chain_with_another_fingerprint() {
    let mut exported = read(include_str!("shop.test.pem")).unwrap().export();
    assert!(certified_key(&exported).is_ok());

    exported.fingerprint = Fingerprint::of(["other"]);
    assert!(certified_key(&exported).is_err());
}

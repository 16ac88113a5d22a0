//! Tests the operator's own certificate.

use std::fs;
use std::path::Path;

use nix::sys::signal::Signal;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::Value;

use crate::support::{EXIT_USAGE, Member, encodings, kenger, text, wait_until};

struct Pem {
    ca: String,
    chain: String,
    key: String,
}

/// Creates a CA and its certificate for `localhost`.
fn issue() -> Pem {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "Test CA");
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();

    let key = KeyPair::generate().unwrap();
    let leaf = CertificateParams::new(["localhost".to_owned()]).unwrap().signed_by(&key, &ca).unwrap();
    Pem { ca: ca.pem(), chain: leaf.pem() + &ca.pem(), key: key.serialize_pem() }
}

/// Runs `tls status`, with the file `roots` as the system's root certificates.
fn status(directory: &Path, endpoint: &str, flags: &[&str]) -> Result<Value, String> {
    let mut command = kenger();
    command.args(["ctl", "tls", "status", "-ojson", "--token=geheim", "-e", endpoint]).args(flags);
    let output = command.current_dir(directory).env("SSL_CERT_FILE", "roots").output().unwrap();
    serde_json::from_slice(&output.stdout).map_err(|_| text(&output.stderr))
}

#[test]
fn the_certificate_is_reloaded_and_pinned_clients_keep_working() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    let [first, second] = [issue(), issue()];
    write("chain", &first.chain);
    write("key", &first.key);
    write("roots", &first.ca);
    write("second-ca", &second.ca);
    write("member.toml", "token = 'geheim'\ntls_cert_file = 'chain'\ntls_key_file = 'key'");

    let member = Member::start_with(&mut kenger(), |command| {
        command.current_dir(&directory).arg("--config=member.toml");
    });
    wait_until("the member is ready", || member.get("/readyz", "geheim") == 200);
    let url = format!("https://{}", member.api.replace("127.0.0.1", "localhost"));
    let by_name = |flags: &[&str]| status(directory.path(), &url, flags);

    let pin = by_name(&[]).unwrap()["pins"][0].clone();
    by_name(&["--pin", pin.as_str().unwrap()]).unwrap();
    assert!(by_name(&["--ca-file=second-ca"]).unwrap_err().contains("not issued by a CA in the CA file"));
    assert!(
        status(directory.path(), &member.api, &["--ca-file=roots"])
            .unwrap_err()
            .contains("not valid for name")
    );

    write("chain", &second.chain);
    member.line("does not belong to the certificate");
    assert!(by_name(&[]).unwrap()["warnings"].to_string().contains("keeps its previous certificate"));

    write("key", &second.key);
    member.line("loaded tls_cert_file");
    by_name(&["--ca-file=second-ca"]).unwrap();
    assert!(by_name(&[]).unwrap_err().contains("that this system trusts"));

    write("both", &(first.key + &first.chain));
    write("member.toml", "token = 'geheim'\ntls_cert_file = 'both'");
    member.signal(Signal::SIGHUP);
    member.line("loaded tls_cert_file");
    by_name(&[]).unwrap();
}

#[test]
fn pem_is_read_as_people_save_it_and_mistakes_are_named() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let check = |content: &[u8]| {
        fs::write(&file, content).unwrap();
        let arguments = ["serve", "--check", "--data-dir=unused", "--token=geheim", "--tls-cert-file"];
        let output = kenger().args(arguments).arg(file.path()).output().unwrap();
        (output.status.code().unwrap(), text(&output.stderr))
    };
    let Pem { ca, chain, key } = issue();

    let concatenated = format!("Bag Attributes\n{}\u{feff}{key}", chain.trim_end()).replace('\n', " \r\n  ");
    for content in encodings(&concatenated) {
        let (code, err) = check(&content);
        assert_eq!(code, 0, "{err}");
    }
    for (content, cause) in [
        (key.clone(), "no certificate"),
        (chain.clone(), "no private key"),
        (format!("{key}{}", &chain[..chain.len() - 50]), "truncated"),
        (format!("{ca}{key}"), "does not belong"),
        (chain + &key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "passphrase"),
    ] {
        let (code, err) = check(content.as_bytes());
        assert!(code == EXIT_USAGE && err.contains(cause), "{cause}: {err}");
    }
}

//! The current and the previous peer secret, each given directly or in a file.

use std::cmp::Ordering;
use std::error::Error;
use std::fs::File;
use std::ops::RangeInclusive;

use kenger_cluster::{Env, PeerSecret};
use kenger_types::parse::{decode, read_bytes};

use crate::settings::reader::{Reader, non_empty};

pub(crate) const PEER_SECRET_BYTES: RangeInclusive<usize> = 16..=4_096;

pub(super) struct Secrets {
    current: Given,
    previous: Given,
}

/// The two settings of one secret.
struct Given {
    value: Option<String>,
    file: Option<String>,
}

impl Secrets {
    pub(super) fn read(r: &mut Reader) -> Self {
        let value = r
            .setting("peer_secret")
            .help(
                "Shared secret that authenticates members to each other, at least 16 bytes. Flags are visible \
                 to other processes: prefer the variable or a file",
            )
            .secret()
            .optional("SECRET", non_empty);
        let file = r
            .setting("peer_secret_file")
            .help("File that contains the peer secret")
            .optional("FILE", non_empty);
        let current = Given { value, file };

        let value = r
            .setting("previous_peer_secret")
            .help("The old peer secret, also accepted while the secret is rotated")
            .secret()
            .optional("SECRET", non_empty);
        let file = r
            .setting("previous_peer_secret_file")
            .help("File that contains the previous peer secret")
            .optional("FILE", non_empty);
        Self { current, previous: Given { value, file } }
    }

    pub(super) fn is_configured(&self) -> bool {
        self.current.value.is_some() || self.current.file.is_some()
    }

    /// Returns the current and the previous secret.
    pub(super) fn resolve(
        self,
        r: &mut Reader,
        is_alone: bool,
        is_open: bool,
    ) -> (PeerSecret, Option<PeerSecret>) {
        if !(self.is_configured() || is_alone || is_open) {
            let what = "several members need one, the same on each; only --insecure-no-auth needs none";
            r.conflict("peer_secret", "members", what);
        }

        let current = match self.current.resolve(r, "peer_secret", "peer_secret_file") {
            Some(secret) => secret,
            None if is_open && !is_alone => PeerSecret::insecure(),
            None => PeerSecret::generate(&Env::system()),
        };
        let previous = self.previous.resolve(r, "previous_peer_secret", "previous_peer_secret_file");
        if previous.as_ref() == Some(&current) {
            r.wrong("previous_peer_secret", "is the same as peer_secret; give the new secret there");
        }
        (current, previous)
    }
}

impl Given {
    /// Returns the secret from the stronger source.
    fn resolve(self, r: &mut Reader, key: &'static str, file_key: &'static str) -> Option<PeerSecret> {
        let order = r.source(key).cmp(&r.source(file_key));
        let (key, secret) = match (self.value, self.file) {
            (Some(_), Some(_)) if order == Ordering::Equal => {
                r.wrong(file_key, &format!("{key} is given, too: remove one of them"));
                return None;
            }
            (Some(secret), file) if file.is_none() || order == Ordering::Greater => (key, secret),
            (_, Some(path)) => match read_secret(&path) {
                Ok(secret) => (file_key, secret),
                Err(error) => {
                    r.wrong(file_key, &format!("{path}: {error}"));
                    return None;
                }
            },
            _ => return None,
        };

        if !PEER_SECRET_BYTES.contains(&secret.len()) {
            let (min, max) = PEER_SECRET_BYTES.into_inner();
            r.wrong(key, &format!("must have {min} to {max} bytes, not {}", secret.len()));
        }
        Some(PeerSecret::new(secret.as_bytes()))
    }
}

/// Takes any valid UTF-8 as it is. [`PeerSecret`] drops a byte order mark.
fn read_secret(path: &str) -> Result<String, Box<dyn Error>> {
    let bytes = read_bytes(File::open(path)?)?;
    let text = str::from_utf8(&bytes).map(Into::into).or_else(|_| decode(&bytes))?;
    Ok(text.trim().to_owned())
}

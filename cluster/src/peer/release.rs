//! Keeps members of releases before 0.12 out, as a partition would. So they can neither elect this member nor lead it, and
//! no schema is raised with their votes.
//!
//! A member announces in its handshake that it is later than 0.12. Any other one is asked for its release.

use std::io;
use std::time::Duration;

use kenger_types::MemberId;
use tokio::time::timeout;

use super::frame;
use super::handshake::Purpose;
use super::identity::PeerAddress;
use super::introduction;
use super::local::LocalMember;
use super::message::{Request, Response};
use super::transport::UPGRADE_STEPS;
use crate::codec::Kind;

/// The major and minor number of the oldest release that can share a cluster with this one.
const OLDEST_PEER: (u64, u64) = (0, 12);

/// Timeout of the status request, including its connection. It is shorter than that of the connection that waits for it.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the major and minor number of a release.
pub(crate) fn release_numbers(release: &str) -> Option<(u64, u64)> {
    let mut numbers = release.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Asks a member for its release, over a dedicated connection.
pub(super) async fn ask(local: &LocalMember, to: &PeerAddress) -> io::Result<String> {
    let exchange = async {
        let (mut reader, mut writer, remote) = local.connect(to, Purpose::Client).await?;
        introduction::ask(&local.starts, &remote.identity, (&mut reader, &mut writer)).await?;

        frame::send(&mut writer, frame::seal(Kind::PeerRequest, &(0_u64, Request::Status))?).await?;
        let (_id, response): (u64, Response) =
            frame::unseal(Kind::PeerResponse, &frame::receive(&mut reader).await?)?;
        match response {
            Response::Status(report) => Ok(report.version),
            other => Err(io::Error::other(format!("responds with {} instead of its status", other.name()))),
        }
    };
    timeout(QUESTION_TIMEOUT, Box::pin(exchange)).await?
}

/// Fails if a member's release is too old. Both members log the reason.
pub(super) fn check(member: MemberId, release: &str) -> Result<(), String> {
    if release_numbers(release).is_some_and(|numbers| numbers >= OLDEST_PEER) {
        return Ok(());
    }

    let own = env!("CARGO_PKG_VERSION");
    Err(format!(
        "member {member} runs release {release}, which cannot share a cluster with release {own}. {UPGRADE_STEPS}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_0_12_are_refused() {
        for release in ["0.12.0", "0.13.0-rc.1", "0.100.0", "1.0.0", env!("CARGO_PKG_VERSION")] {
            assert_eq!(check(MemberId(2), release), Ok(()));
        }
        for release in ["0.4.0", "0.9.0", "0.11.3", "unknown"] {
            let reason = check(MemberId(2), release).unwrap_err();
            assert!(reason.starts_with(&format!("member 2 runs release {release},")), "{reason}");
            assert!(reason.contains("stop all members"), "{reason}");
        }
    }
}

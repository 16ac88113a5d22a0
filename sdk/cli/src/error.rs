//! Errors of commands, with advice and exit codes.

use std::io;
use std::process::ExitCode;

use kenger_sdk::Error;
use kenger_types::ErrorCode;
use kenger_types::reason::code;
use kenger_types::review::Hazard;

/// Exit codes. They follow BSD's `sysexits` where possible. Scripts rely on them, so they never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    Ok = 0,
    Other = 1,
    Usage = 64,
    Invalid = 65,
    NotFound = 66,
    Unavailable = 69,
    Conflict = 73,
    Unknown = 75,
    RolloutFailed = 76,
    Permission = 77,
}

/// The exit codes as `--help` shows them.
pub(crate) const EXIT_CODES: &str = "\
Exit codes:
   0  success
   1  any other error
  64  invalid command line or environment, or --yes is missing; nothing was changed
  65  the registry rejected a value
  66  the namespace, node or configuration entry does not exist
  69  no member responded, or there is no leader; nothing was done, try again
  73  the name is taken, --if-revision does not match, a hazard needs --yes, a file would undo a later change,
      or the cluster cannot do it now
  75  the request may have been carried out, or --wait did not hear from every gateway; check first
  76  the new version of a rollout was rolled back or aborted
  77  the token is missing or wrong, or does not allow this; or no member could be verified by TLS";

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

const ENDPOINTS_HINT: &str = "--endpoints, KENGER_ENDPOINTS or the context must name the API addresses of the members (port 5000 by default)";

const PATH_HINT: &str = "this is a member of an earlier release, or the admin port of a gateway, which forwards only a part of the registry's API; name another member with --endpoints (port 5000 by default)";

/// The error of a command.
#[derive(Debug)]
#[non_exhaustive]
pub enum CommandError {
    /// A call to the registry failed.
    Registry(Error),
    /// The command line is invalid.
    Usage(String),
    /// The namespace, node or configuration entry does not exist.
    NotFound(String),
    /// The token does not allow this.
    Denied(String),
    /// The name is taken.
    Conflict(String),
    /// A part of the system does not work.
    Unavailable(String),
    /// The change was made, but not every gateway has confirmed it.
    Unconfirmed(String),
    /// The new version of a rollout did not replace the old one.
    RolloutFailed(String),
    /// Any other error.
    Other(String),
    /// The change has these hazards, and nobody could be asked.
    Hazards(Vec<Hazard>),
    /// The user answered a question with no.
    Declined,
    /// Reading or writing failed.
    Io(io::Error),
    /// The reader of the output has closed it, as in `kengerctl … | head`. Not a failure.
    OutputClosed,
    /// A dry run has shown its result, and the rest of the command is left out. Not a failure.
    DryRun,
}

impl CommandError {
    /// Returns the message, without the hint about the options of `kengerctl`, and the exit code.
    pub fn describe(&self) -> (String, ExitCode) {
        (self.message(), self.exit().into())
    }

    pub(crate) fn exit(&self) -> Exit {
        match self {
            CommandError::Registry(error) => registry_exit(error),
            CommandError::Usage(_) => Exit::Usage,
            CommandError::NotFound(_) => Exit::NotFound,
            CommandError::Denied(_) => Exit::Permission,
            CommandError::Conflict(_) | CommandError::Hazards(_) => Exit::Conflict,
            CommandError::Unavailable(_) => Exit::Unavailable,
            CommandError::Unconfirmed(_) => Exit::Unknown,
            CommandError::RolloutFailed(_) => Exit::RolloutFailed,
            CommandError::Other(_) | CommandError::Declined | CommandError::Io(_) => Exit::Other,
            CommandError::OutputClosed | CommandError::DryRun => Exit::Ok,
        }
    }

    pub(crate) fn message(&self) -> String {
        match self {
            CommandError::Registry(Error::Unavailable { failures }) if !failures.is_empty() => {
                let failures: String = failures.iter().map(|failure| format!("\n  {failure}")).collect();
                format!("no registry member could handle the request:{failures}")
            }
            CommandError::Registry(Error::Untrusted { failures }) => {
                let failures: String = failures.iter().map(|failure| format!("\n  {failure}")).collect();
                format!("no registry member could be verified, so nothing was sent:{failures}")
            }
            // The member names the headers of the API.
            CommandError::Registry(error)
                if error.reason().is_some_and(|it| it.code() == code::missing_token) =>
            {
                "send a token".to_owned()
            }
            CommandError::Registry(error) => error.to_string(),
            CommandError::Hazards(hazards) => {
                describe_hazards(hazards) + "nothing was changed; if this is intended, add --yes"
            }
            CommandError::Usage(text)
            | CommandError::NotFound(text)
            | CommandError::Denied(text)
            | CommandError::Conflict(text)
            | CommandError::Unavailable(text)
            | CommandError::Unconfirmed(text)
            | CommandError::RolloutFailed(text)
            | CommandError::Other(text) => text.clone(),
            CommandError::Declined | CommandError::DryRun => "nothing was done".to_owned(),
            CommandError::Io(error) => error.to_string(),
            CommandError::OutputClosed => "the output is closed".to_owned(),
        }
    }

    /// Advice for errors whose message does not contain it.
    pub(crate) fn hint(&self) -> Option<&'static str> {
        let CommandError::Registry(error) = self else { return None };
        match (self.exit(), error) {
            (_, Error::Untrusted { .. }) => Some(
                "trust comes from --pin, --pin-file, --ca-file or their variables, or else from the token",
            ),
            (Exit::Permission, _) => Some(
                "the token comes from the first of --token, --token-file, KENGER_TOKEN and KENGER_TOKEN_FILE, or else \
                 from the context; with other endpoints, add --context to use its token",
            ),
            (Exit::Unavailable, Error::Unavailable { failures })
                if failures.iter().all(|failure| failure.code.is_none()) =>
            {
                Some(ENDPOINTS_HINT)
            }
            (_, Error::Refused { error, .. }) if error.error == ErrorCode::PathNotFound => Some(PATH_HINT),
            (_, Error::Refused { error, .. }) if error.error == ErrorCode::NamespaceNotFound => {
                Some("`kengerctl ns list` shows all namespaces")
            }
            (_, Error::Unexpected { .. }) => Some(ENDPOINTS_HINT),
            _ => None,
        }
    }
}

/// Returns a line for each hazard, and one for its remedy.
pub(crate) fn describe_hazards(hazards: &[Hazard]) -> String {
    hazards.iter().map(|hazard| [hazard.reason.text(), "\n  ", hazard.remedy.text(), "\n"].concat()).collect()
}

fn registry_exit(error: &Error) -> Exit {
    match error {
        Error::Config(_) => Exit::Usage,
        Error::Refused { error, .. } => code_exit(error.error),
        Error::Unavailable { .. } => Exit::Unavailable,
        Error::Untrusted { .. } => Exit::Permission,
        Error::OutcomeUnknown { .. } => Exit::Unknown,
        _ => Exit::Other,
    }
}

fn code_exit(code: ErrorCode) -> Exit {
    match code {
        ErrorCode::InvalidArgument | ErrorCode::PayloadTooLarge | ErrorCode::UnsupportedMediaType => {
            Exit::Invalid
        }
        ErrorCode::Unauthenticated | ErrorCode::PermissionDenied => Exit::Permission,
        ErrorCode::NamespaceNotFound | ErrorCode::NodeNotFound | ErrorCode::ConfigNotFound => Exit::NotFound,
        ErrorCode::NamespaceExists
        | ErrorCode::ConfigExists
        | ErrorCode::RevisionMismatch
        | ErrorCode::Conflict => Exit::Conflict,
        ErrorCode::TooManyRequests | ErrorCode::NoLeader | ErrorCode::NotReady => Exit::Unavailable,
        ErrorCode::OutcomeUnknown => Exit::Unknown,
        ErrorCode::PathNotFound
        | ErrorCode::MethodNotAllowed
        | ErrorCode::Internal
        | ErrorCode::NotImplemented => Exit::Other,
    }
}

impl From<Error> for CommandError {
    fn from(error: Error) -> Self {
        CommandError::Registry(error)
    }
}

impl From<kenger_types::Invalid> for CommandError {
    fn from(error: kenger_types::Invalid) -> Self {
        Self::Usage(error.0)
    }
}

impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => CommandError::OutputClosed,
            _ => CommandError::Io(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_lists_every_exit_code() {
        let all = [
            Exit::Ok,
            Exit::Other,
            Exit::Usage,
            Exit::Invalid,
            Exit::NotFound,
            Exit::Unavailable,
            Exit::Conflict,
            Exit::Unknown,
            Exit::RolloutFailed,
            Exit::Permission,
        ];
        let listed: Vec<u8> = EXIT_CODES
            .lines()
            .skip(1)
            // A description that is too long for one line goes on below its text.
            .filter(|line| !line.starts_with("      "))
            .map(|line| line.split_whitespace().next().unwrap().parse().unwrap())
            .collect();
        assert_eq!(listed, all.map(|exit| exit as u8));
    }
}

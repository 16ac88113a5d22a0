//! What has gone wrong with a version.

use crate::containers::container::Container;
use crate::containers::release::docker::service::Service;
use crate::process::terminal::remark;

pub(crate) struct Failure {
    /// Continues a sentence about the version.
    pub(crate) problem: String,
    /// The container whose log has the details.
    pub(crate) culprit: Option<Container>,
    /// All containers of the version have exited for good.
    pub(crate) has_ended: bool,
}

impl Failure {
    pub(crate) fn new(problem: String) -> Self {
        Self { problem, culprit: None, has_ended: false }
    }

    pub(crate) fn of(culprit: &Container, problem: String) -> Self {
        Self { culprit: Some(culprit.clone()), ..Self::new(problem) }
    }

    pub(crate) async fn show_log(&self, service: &Service<'_>) {
        if let Some(culprit) = &self.culprit {
            remark(&service.last_log_lines(culprit).await);
        }
    }
}

/// Says how a container's last run has ended.
pub(crate) fn exit_of(container: &Container) -> String {
    let cause = if container.state.oom_killed { " (out of memory)" } else { "" };
    format!("exited with code {}{cause}", container.state.exit_code)
}

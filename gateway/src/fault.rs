//! Failures that the status of a response hides. Client requests and synthetic checks recognize them in the same way.

/// The response header by which an application reports a failure. Clients do not get it.
pub(crate) const OUTCOME_HEADER: &str = "kenger-outcome";

/// Returns whether a value of [`OUTCOME_HEADER`] reports a failure. Other values mean nothing.
pub(crate) fn is_marked_failed(value: &[u8]) -> bool {
    value.trim_ascii().eq_ignore_ascii_case(b"failure")
}

/// Returns whether the response to a request for a script or stylesheet is a page instead. The server of a single-page
/// application responds to unknown paths with its `index.html`.
pub(crate) fn is_html_for_asset(status: u16, content_type: &[u8]) -> bool {
    let media_type = content_type.split(|byte| *byte == b';').next().unwrap_or_default();
    status == 200 && media_type.trim_ascii().eq_ignore_ascii_case(b"text/html")
}

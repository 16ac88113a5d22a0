//! The endpoints for configurations.

use std::time::Duration;

use axum::http::HeaderValue;
use axum::response::Response;
use kenger_api::adapter::{Freshness, Result};
use kenger_types::{ApiError, ConfigKey};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{Call, LISTEN_MAX_CONFIGS, header};
use crate::http::{self, parsed};
use crate::nacos::config::{ConfigName, Hashes, Listened, Publication};

const LISTEN_WAIT_DEFAULT: Duration = Duration::from_secs(30);
const LISTEN_WAIT_MAX: Duration = Duration::from_secs(300);
/// The response must arrive before the client's own timeout.
const LISTEN_WAIT_MARGIN: Duration = Duration::from_millis(500);
const FIELD_SEPARATOR: char = '\u{2}';
const LINE_SEPARATOR: char = '\u{1}';

impl Call<'_> {
    pub(super) fn config_name(&self) -> ConfigName {
        ConfigName {
            data_id: self.text("dataId").to_owned(),
            group: self.text("group").to_owned(),
            tenant: self
                .params
                .get("namespaceId")
                .filter(|_| self.is_v2)
                .unwrap_or(self.text("tenant"))
                .to_owned(),
        }
    }

    pub(super) async fn get_config(&self) -> Result<Response> {
        let content = self.config_name().get(&self.principal).await?;
        let mut response = self.respond(content.text.into());
        for (name, value) in [("content-md5", content.md5), ("config-type", content.format)] {
            if let Ok(value) = HeaderValue::try_from(value) {
                response.headers_mut().insert(name, value);
            }
        }
        Ok(response)
    }

    /// Dubbo 2.7 finds the applications of an interface this way.
    pub(super) async fn list_group(&self) -> Result<Value> {
        let is_narrowed = ["dataId", "appName", "config_tags"].iter().any(|name| !self.text(name).is_empty());
        if is_narrowed || self.text("group").is_empty() {
            return Err(http::unsupported(
                "a search by more or less than a group; use `kengerctl config list`",
            ));
        }
        let page: usize = self.params.parsed("pageNo")?.unwrap_or(1).max(1);
        let page_size = self.params.parsed("pageSize")?.unwrap_or(usize::MAX).max(1);
        let view = self.principal.read(Freshness::BestEffort).await?;
        let names = self.config_name().whole_group(&view)?;

        let mut items = Vec::new();
        for name in names.chunks(page_size).nth(page - 1).unwrap_or_default() {
            let mut item = json!(name);
            item["content"] = name.content(&view)?.map(|content| content.text).into();
            items.push(item);
        }
        Ok(json!({
            "totalCount": names.len(),
            "pageNumber": page,
            "pagesAvailable": names.len().div_ceil(page_size),
            "pageItems": items,
        }))
    }

    pub(super) async fn publish_config(&self) -> Result<()> {
        let publication = Publication {
            text: self.params.required("content")?,
            format: self.params.get("type"),
            cas_md5: self.params.get("casMd5").or(header(self.headers, "casMd5")),
        };
        self.config_name().publish(&self.principal, &publication).await
    }

    /// Waits until one of the configurations differs from the client's, and names those that do.
    pub(super) async fn listen(&self, hashes: &Hashes) -> Result<Response> {
        let listened = listened(self.params.required("Listening-Configs")?)?;
        let wait = header(self.headers, "Long-Pulling-Timeout")
            .map(|ms| parsed("Long-Pulling-Timeout", ms))
            .transpose()?;
        let wait = wait.map_or(LISTEN_WAIT_DEFAULT, Duration::from_millis).min(LISTEN_WAIT_MAX);
        let is_immediate = header(self.headers, "Long-Pulling-Timeout-No-Hangup") == Some("true");
        let deadline = Instant::now()
            + if is_immediate { Duration::ZERO } else { wait.saturating_sub(LISTEN_WAIT_MARGIN) };

        let keys = listened.iter().map(|listened| listened.name.key()).collect::<Result<Vec<_>>>()?;
        let keys: Vec<_> = keys.iter().map(ConfigKey::as_str).collect();
        let mut checked = None;
        loop {
            let view = self.principal.read_for_poll(Freshness::BestEffort).await?;
            let changed = hashes.changed(&view, &listened)?;
            let revision = view.revision();
            drop(view);
            // Only a stopping member ends a wait without a new revision.
            if !changed.is_empty() || checked == Some(revision) {
                return Ok(changed_response(&changed));
            }

            checked = Some(revision);
            if !self
                .principal
                .wait_for_keys(&keys, revision, deadline.saturating_duration_since(Instant::now()))
                .await?
            {
                return Ok(changed_response(&[]));
            }
        }
    }
}

fn changed_response(changed: &[&ConfigName]) -> Response {
    let line = |ConfigName { data_id, group, tenant }: &ConfigName| match tenant.as_str() {
        "" => format!("{data_id}{FIELD_SEPARATOR}{group}{LINE_SEPARATOR}"),
        _ => format!("{data_id}{FIELD_SEPARATOR}{group}{FIELD_SEPARATOR}{tenant}{LINE_SEPARATOR}"),
    };
    let lines: String = changed.iter().copied().map(line).collect();
    http::text(form_urlencoded::byte_serialize(lines.as_bytes()).collect::<String>())
}

/// Each line has data id, group, the client's hash, and optionally the tenant.
fn listened(text: &str) -> Result<Vec<Listened>> {
    let invalid = |what: &str| ApiError::invalid("Listening-Configs", what);
    let lines: Vec<_> = text.split(LINE_SEPARATOR).filter(|line| !line.trim().is_empty()).collect();
    if lines.len() > LISTEN_MAX_CONFIGS {
        return Err(invalid(&format!("has more than {LISTEN_MAX_CONFIGS} configurations")));
    }

    let parse = |line| match str::split(line, FIELD_SEPARATOR).collect::<Vec<_>>()[..] {
        [data_id, group, md5, ref tenant @ ..] if tenant.len() <= 1 => Ok(Listened {
            name: ConfigName {
                data_id: data_id.to_owned(),
                group: group.to_owned(),
                tenant: tenant.concat(),
            },
            md5: md5.to_owned(),
        }),
        _ => Err(invalid("each line needs a data id, a group and a hash")),
    };
    lines.into_iter().map(parse).collect()
}

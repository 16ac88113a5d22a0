//! Streams a page of the configuration, which can have 16 MiB.

use axum::response::Response;
use kenger_types::Envelope;
use kenger_types::api::ConfigPage;
use serde_json::json;

use crate::endpoint::{Description, Reply};
use crate::operations::config::Page;
use crate::wire::response;

impl Reply for Page {
    fn render(self) -> Response {
        let Self { total, page, page_size, items, readable_prefixes } = self;
        let before = format!(r#"{{"total":{total},"page":{page},"page_size":{page_size},"items":"#);
        let after =
            readable_prefixes.map(|prefixes| format!(r#","readable_prefixes":{}}}"#, json!(prefixes)));
        response::ok_list(&before, items, after.as_deref().unwrap_or("}"))
    }

    fn describe(description: &mut Description<'_>) {
        description.json_response::<Envelope<ConfigPage>>();
    }
}

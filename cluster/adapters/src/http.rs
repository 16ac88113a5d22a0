//! Reads parameters leniently, and builds responses.

use std::fmt::Display;
use std::str::FromStr;

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use kenger_api::adapter::Result;
use kenger_types::{ApiError, ErrorCode, parse};
use serde::de::DeserializeOwned;
use serde_json::Value;

const PARAMS_MAX: usize = 1_000;

/// The parameters of a query string or a form.
#[derive(Debug, Default)]
pub(crate) struct Params(Vec<(String, String)>);

impl Params {
    pub(crate) fn of_query(head: &Parts) -> Result<Self> {
        Self::default().with_form(head.uri.query().unwrap_or_default().as_bytes())
    }

    pub(crate) fn with_form(mut self, form: &[u8]) -> Result<Self> {
        self.0.extend(form_urlencoded::parse(form).into_owned().take(PARAMS_MAX + 1));
        if self.0.len() > PARAMS_MAX {
            return Err(ApiError::invalid(
                "",
                format!("a request must have at most {PARAMS_MAX} parameters"),
            ));
        }
        Ok(self)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(key, _)| key == name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the values that are not empty.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.iter().filter(move |(key, value)| *key == name && !value.is_empty()).map(|(_, value)| value)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str> {
        self.get(name).ok_or_else(|| ApiError::invalid(name, "is required"))
    }

    pub(crate) fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>> {
        self.get(name).map(|text| parsed(name, text)).transpose()
    }

    pub(crate) fn boolean(&self, name: &str) -> Result<Option<bool>> {
        self.get(name).map(parse::boolean).transpose().map_err(|error| ApiError::invalid(name, error))
    }

    /// As [`Params::boolean`], but the name alone means true.
    pub(crate) fn flag(&self, name: &str) -> Result<bool> {
        Ok(self.boolean(name)?.unwrap_or_else(|| self.has(name)))
    }
}

pub(crate) fn parsed<T: FromStr<Err: Display>>(field: &str, text: &str) -> Result<T> {
    parse::trim(text).parse().map_err(|error| ApiError::invalid(field, format!("{text:?}: {error}")))
}

/// Parses JSON. A null counts as an absent field.
pub(crate) fn json_value(field: &str, json: &[u8]) -> Result<Value> {
    fn remove_nulls(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|_, value| !value.is_null());
                fields.values_mut().for_each(remove_nulls);
            }
            Value::Array(items) => items.iter_mut().for_each(remove_nulls),
            _ => {}
        }
    }

    parse::check_json_size(&String::from_utf8_lossy(json))
        .map_err(|error| ApiError::invalid(field, error))?;
    let mut value = serde_json::from_slice(json)
        .map_err(|error| ApiError::invalid(field, format!("invalid JSON: {error}")))?;
    remove_nulls(&mut value);
    Ok(value)
}

/// The error names the invalid field.
pub(crate) fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T> {
    serde_path_to_error::deserialize(value)
        .map_err(|error| ApiError::invalid(error.path().to_string().trim_start_matches('.'), error.inner()))
}

pub(crate) fn json(value: &Value) -> Response {
    rendered_json(value.to_string().into())
}

/// Renders a list item by item. As one tree, 10,000 nodes would take 80 MB.
pub(crate) fn json_list(items: impl IntoIterator<Item = Value>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    format!("[{}]", items.join(","))
}

pub(crate) fn rendered_json(body: Bytes) -> Response {
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}

pub(crate) fn text(text: impl Into<String>) -> Response {
    ([(CONTENT_TYPE, "text/plain; charset=utf-8"), (X_CONTENT_TYPE_OPTIONS, "nosniff")], text.into())
        .into_response()
}

/// Renders an error as text, with the API's status.
pub(crate) fn error_text(error: ApiError) -> Response {
    (StatusCode::from_u16(error.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), text(error.message))
        .into_response()
}

pub(crate) fn unsupported(what: impl Display) -> ApiError {
    ApiError::new(ErrorCode::NotImplemented, format!("Kenger does not support {what}"))
}

pub(crate) fn unsupported_endpoint(head: &Parts) -> ApiError {
    unsupported(format_args!("{} {}", head.method, head.uri.path()))
}

//! Instant queries to the HTTP API of Prometheus. No error contains the URL's path or credentials.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::{Request, Response, StatusCode};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tokio_rustls::rustls::pki_types::CertificateDer;
use url::{Position, Url, form_urlencoded};

use crate::client::{HttpClient, RESPONSE_BYTES_MAX, parse_http_url};

/// Timeout of one query, from name resolution to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The rest of a server's error message is dropped.
const ERROR_CHARS_MAX: usize = 300;
const QUERY_PATH: &str = "/api/v1/query";
/// Thanos and VictoriaMetrics then fail instead of leaving out a store that is down. Most other servers ignore these, but Google's
/// rejects parameters that it does not know.
const COMPLETE_RESULTS: [(&str, &str); 2] = [("partial_response", "false"), ("deny_partial_response", "1")];
/// Begins the warnings about an expression, such as `PromQL info: metric might not be a counter`.
const ANNOTATION_PREFIX: &str = "PromQL ";

pub struct Prometheus {
    query_url: String,
    authorization: Option<String>,
    client: HttpClient,
    /// The server accepts queries only without [`COMPLETE_RESULTS`].
    is_strict: AtomicBool,
}

impl Prometheus {
    /// A user and password in the server's URL are sent by basic authentication (RFC 7617), and `token` as a bearer token.
    pub fn new(
        url: &str,
        token: Option<&str>,
        roots: Option<Vec<CertificateDer<'static>>>,
    ) -> Result<Self, String> {
        let mut url = parse_http_url(url)?;
        let prefix = url.path().trim_end_matches('/').trim_end_matches(QUERY_PATH);
        url.set_path(&format!("{prefix}{QUERY_PATH}"));

        Ok(Self {
            query_url: format!("{}://{}", url.scheme(), &url[Position::BeforeHost..Position::AfterQuery]),
            authorization: authorization(&url, token)?,
            client: HttpClient::for_url(&url, roots, "prometheus_ca_file")?,
            is_strict: AtomicBool::new(false),
        })
    }

    /// Returns the current value of each series of an expression.
    pub async fn query(&self, expression: &str) -> Result<Vec<f64>, String> {
        if !self.is_strict.load(Ordering::Relaxed) {
            let response = self.send(expression, &COMPLETE_RESULTS).await?;
            if !rejects_parameters(response.status(), response.body()) {
                return read_values(response.status(), response.body());
            }
        }

        let response = self.send(expression, &[]).await?;
        self.is_strict.store(response.status().is_success(), Ordering::Relaxed);
        read_values(response.status(), response.body())
    }

    async fn send(&self, expression: &str, parameters: &[(&str, &str)]) -> Result<Response<Vec<u8>>, String> {
        let mut request =
            Request::post(&self.query_url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("query", expression)
            .extend_pairs(parameters)
            .finish();
        let request = request.body(form.into()).map_err(|error| error.to_string())?;
        self.client.send(request, TIMEOUT).await
    }
}

/// Leaves out the credentials.
impl fmt::Debug for Prometheus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prometheus").finish_non_exhaustive()
    }
}

fn authorization(url: &Url, token: Option<&str>) -> Result<Option<String>, String> {
    let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    match token {
        _ if login == ":" => Ok(token.map(|token| format!("Bearer {token}"))),
        None => {
            Ok(Some(format!("Basic {}", STANDARD.encode(percent_decode_str(&login).collect::<Vec<_>>()))))
        }
        Some(_) => Err("must not contain a user or password if prometheus_token is set".to_owned()),
    }
}

/// An error in the format of Prometheus is about the query, even if Thanos mentions a partial response in it.
fn rejects_parameters(status: StatusCode, body: &[u8]) -> bool {
    status == StatusCode::BAD_REQUEST
        && String::from_utf8_lossy(body).contains("partial_response")
        && !serde_json::from_slice::<Value>(body).is_ok_and(|json| json["status"] == "error")
}

fn read_values(status: StatusCode, body: &[u8]) -> Result<Vec<f64>, String> {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    if let Some(error) = json["error"].as_str().filter(|_| json["status"] == "error") {
        return Err(error.chars().take(ERROR_CHARS_MAX).collect());
    }
    if !status.is_success() {
        return Err(format!("the server responds with {status}"));
    }
    if body.len() >= RESPONSE_BYTES_MAX {
        return Err(format!(
            "the result exceeds {RESPONSE_BYTES_MAX} bytes; aggregate it with sum() or max()"
        ));
    }
    check_complete(&json)?;

    // A sample is a time and a string, because JSON has no NaN.
    let number = |sample: &Value| sample[1].as_str()?.parse::<f64>().ok();
    let result = &json["data"]["result"];
    let values = match (json["data"]["resultType"].as_str(), result.as_array()) {
        (None, _) => return Err("the response is no query result; check prometheus_url".to_owned()),
        (Some("scalar"), _) => number(result).map(|value| vec![value]),
        (Some("vector"), Some(series)) => series.iter().map(|series| number(&series["value"])).collect(),
        _ => None,
    };
    values.ok_or_else(|| "the result must be a scalar or an instant vector of numbers".to_owned())
}

/// Prometheus only warns if its remote storage fails, and a proxy may drop [`COMPLETE_RESULTS`]. A warning is not quoted, because
/// it may contain the URL of a store.
fn check_complete(json: &Value) -> Result<(), String> {
    let mut warnings = json["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    if json["isPartial"] == true || warnings.any(|warning| !warning.starts_with(ANNOTATION_PREFIX)) {
        return Err("the result is incomplete; run the query on the server to see its warnings".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_move_from_the_url_to_a_header() {
        for (url, token, expected) in [
            ("http://[::1]:9/p?a=1#b", None, None),
            ("http://[::1]:9/p/?a=1", Some("t"), Some("Bearer t")),
            ("http://u:p%40@[::1]:9/p/api/v1/query?a=1", None, Some("Basic dTpwQA==")),
        ] {
            let server = Prometheus::new(url, token, None).unwrap();
            assert_eq!(server.query_url, "http://[::1]:9/p/api/v1/query?a=1");
            assert_eq!(server.authorization.as_deref(), expected);
        }
        assert!(Prometheus::new("http://u@[::1]", Some("t"), None).is_err());
    }

    #[test]
    fn a_partial_result_is_an_error_but_a_remark_on_the_expression_is_not() {
        for (field, is_complete) in [
            (r#""isPartial":true"#, false),
            (r#""warnings":["PromQL info: a","fetch series for store 1: unavailable"]"#, false),
            (r#""isPartial":false"#, true),
            (r#""warnings":[]"#, true),
            (r#""warnings":["PromQL info: metric might not be a counter"]"#, true),
            (r#""infos":["a"]"#, true),
        ] {
            let body = format!(
                r#"{{"status":"success",{field},"data":{{"resultType":"scalar","result":[1,"0"]}}}}"#
            );
            assert_eq!(read_values(StatusCode::OK, body.as_bytes()).is_ok(), is_complete, "{field}");
        }
    }

    #[test]
    fn only_numbers_are_results() {
        let body = |kind, result| {
            format!(r#"{{"status":"success","data":{{"resultType":"{kind}","result":{result}}}}}"#)
        };
        for (status, body, expected) in [
            (200, body("scalar", r#"[1,"1e-3"]"#), "Ok([0.001])"),
            (200, body("vector", r#"[{"value":[1,"+Inf"]},{"value":[1,"NaN"]}]"#), "Ok([inf, NaN])"),
            (200, body("vector", "[]"), "Ok([])"),
            (200, body("vector", r#"[{"histogram":[1,{}]}]"#), "must be"),
            (200, body("matrix", "[]"), "must be"),
            (200, body("string", r#"[1,"0"]"#), "must be"),
            (200, "<html>".to_owned(), "no query result"),
            (200, " ".repeat(RESPONSE_BYTES_MAX), "aggregate"),
            (401, String::new(), "401 Unauthorized"),
            (400, r#"{"status":"error","error":"parse error"}"#.to_owned(), "parse error"),
        ] {
            let result = read_values(StatusCode::from_u16(status).unwrap(), body.as_bytes());
            assert!(format!("{result:?}").contains(expected), "{result:?}");
        }
    }
}

//! Assembles the OpenAPI 3.1 document from the declared endpoints.

use aide::openapi::{
    ApiKeyLocation, Components, Info, OpenApi, Operation, PathItem, Paths, ReferenceOr, SecurityScheme,
};
use axum::body::Bytes;
use axum::http::Method;
use axum::response::Response;
use kenger_types::api::header;
use kenger_types::audit::REASON_HEADER;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::Value;

use super::describe::{Description, schema_object};
use super::{Endpoint, Reply};
use crate::access::{Access, RequestKind};
use crate::wire::response;

const BEARER_SCHEME: &str = "bearer";
const HEADER_SCHEME: &str = "header";

/// The document as JSON.
#[derive(Clone)]
pub(crate) struct Document(Bytes);

impl Document {
    pub(crate) fn new(endpoints: &[Endpoint]) -> Self {
        // Responses are described as clients parse them: a field with a default is optional.
        let mut generator = SchemaSettings::draft2020_12()
            .for_deserialize()
            .with(|settings| settings.definitions_path = "/components/schemas".into())
            .with_transform(RecursiveTransform(remove_doc_links))
            .into_generator();

        let mut paths = Paths::default();
        for endpoint in endpoints {
            let Some(operation) = operation(endpoint, &mut generator) else { continue };
            let item = match endpoint.method {
                Method::POST => PathItem { post: Some(operation), ..PathItem::default() },
                _ => PathItem { get: Some(operation), ..PathItem::default() },
            };
            paths.paths.insert(endpoint.path.to_owned(), ReferenceOr::Item(item));
        }

        let info = Info {
            title: "Kenger".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Info::default()
        };
        let components = Some(components(&mut generator));
        let document = OpenApi { info, paths: Some(paths), components, ..OpenApi::default() };

        let mut json = Vec::new();
        response::write_json(&document, &mut json);
        Self(json.into())
    }
}

impl Reply for Document {
    fn render(self) -> Response {
        response::json(self.0.into())
    }

    fn describe(description: &mut Description<'_>) {
        description.json_response::<serde_json::Map<String, Value>>();
    }
}

fn operation(endpoint: &Endpoint, generator: &mut SchemaGenerator) -> Option<Operation> {
    let documentation = endpoint.documentation.as_ref()?;
    let mut description = Description::new(&endpoint.method, generator);
    (documentation.input)(&mut description);
    (documentation.reply)(&mut description);
    if endpoint.kind == RequestKind::Write {
        description
            .request_header::<String>(REASON_HEADER, "A reason for the audit log, as percent-encoded UTF-8.");
    }

    // `/api/upstream/node/list` has the id `node_list` and the tag `node`.
    let name = endpoint.path.trim_start_matches("/api").trim_start_matches("/upstream");
    let words: Vec<_> = name.split(['/', '-', '_', '.']).filter(|word| !word.is_empty()).collect();
    let schemes: &[&str] =
        if endpoint.access == Access::Open { &[] } else { &[BEARER_SCHEME, HEADER_SCHEME] };

    Some(Operation {
        operation_id: Some(words.join("_")),
        tags: words.iter().take(1).map(ToString::to_string).collect(),
        summary: Some(documentation.summary.to_owned()),
        description: Some(requirement(endpoint.access)),
        security: schemes.iter().map(|scheme| [(scheme.to_string(), Vec::new())].into()).collect(),
        ..description.finish()
    })
}

fn requirement(access: Access) -> String {
    match access {
        Access::Open => "Needs no token.".to_owned(),
        Access::Role(role) => format!("Needs the role `{role}`."),
        Access::ClusterAdmin => "Needs the role `admin` for all namespaces.".to_owned(),
        Access::Config => "Needs a token that is valid for the configuration.".to_owned(),
        Access::Metrics => "Needs the role `read`, unless `metrics_without_token` is set.".to_owned(),
    }
}

fn components(generator: &mut SchemaGenerator) -> Components {
    let bearer = SecurityScheme::Http {
        scheme: "bearer".to_owned(),
        bearer_format: None,
        description: None,
        extensions: Default::default(),
    };
    let header = SecurityScheme::ApiKey {
        location: ApiKeyLocation::Header,
        name: header::API_TOKEN.to_owned(),
        description: None,
        extensions: Default::default(),
    };
    let schemes = [(BEARER_SCHEME, bearer), (HEADER_SCHEME, header)];
    let schemas = generator.take_definitions(true).into_iter();

    Components {
        security_schemes: schemes.map(|(name, scheme)| (name.to_owned(), ReferenceOr::Item(scheme))).into(),
        schemas: schemas
            .filter_map(|(name, json)| Some((name, schema_object(json.try_into().ok()?))))
            .collect(),
        ..Components::default()
    }
}

/// Descriptions are doc comments, whose links to Rust items lead nowhere outside rustdoc.
fn remove_doc_links(schema: &mut Schema) {
    let Some(Value::String(text)) = schema.get_mut("description") else { return };

    while let Some((before, rest)) = text.split_once("](")
        && let Some((before, label)) = before.rsplit_once('[')
        && let Some((_, after)) = rest.split_once(')')
    {
        *text = format!("{before}{label}{after}");
    }
    *text = text.replace("[`", "`").replace("`]", "`");
}

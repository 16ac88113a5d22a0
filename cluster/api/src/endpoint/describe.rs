//! Builds the OpenAPI description of one endpoint from Rust types.

use aide::openapi::{
    Content, Header, MediaType, Operation, Parameter, ParameterData, ParameterSchemaOrContent, ReferenceOr,
    RequestBody, Response, Responses, SchemaObject,
};
use axum::http::Method;
use kenger_types::ApiError;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use super::portable;
use crate::error::documented::{OK, Status};

const JSON: &str = "application/json";
const BINARY: &str = "application/octet-stream";

/// The parameters, body and responses of an endpoint.
pub(crate) struct Description<'a> {
    method: &'a Method,
    /// Collects the named schemas of all endpoints.
    generator: &'a mut SchemaGenerator,
    operation: Operation,
    success: Response,
    responses: Responses,
}

impl<'a> Description<'a> {
    pub(super) fn new(method: &'a Method, generator: &'a mut SchemaGenerator) -> Self {
        let error = Response {
            content: content(JSON, generator.subschema_for::<ApiError>()),
            ..response("An error. After a 500 or 504, a write may have been applied.")
        };
        let responses = Responses { default: Some(ReferenceOr::Item(error)), ..Responses::default() };
        Self { method, generator, operation: Operation::default(), success: response("Success."), responses }
    }

    pub(super) fn is_post(&self) -> bool {
        self.method == Method::POST
    }

    /// Describes `T` as the body of a `POST`, or its fields as the parameters of a `GET`.
    pub(crate) fn request<T: JsonSchema>(&mut self) {
        if self.is_post() {
            let content = content(JSON, self.generator.subschema_for::<T>());
            let body = RequestBody { content, required: true, ..RequestBody::default() };
            self.operation.request_body = Some(ReferenceOr::Item(body));
        } else {
            let fields = T::json_schema(self.generator);
            self.query(fields.as_value());
        }
    }

    fn query(&mut self, fields: &Value) {
        for (name, field) in fields["properties"].as_object().into_iter().flatten() {
            let required = fields["required"].as_array().is_some_and(|names| names.contains(&json!(name)));
            let data = parameter(name, field["description"].as_str(), without_null(field));
            self.operation.parameters.push(ReferenceOr::Item(Parameter::Query {
                parameter_data: ParameterData { required, ..data },
                allow_reserved: false,
                style: Default::default(),
                allow_empty_value: None,
            }));
        }
    }

    /// Adds an optional request header.
    pub(crate) fn request_header<T: JsonSchema>(&mut self, name: &str, purpose: &str) {
        let parameter_data = parameter(name, Some(purpose), self.generator.subschema_for::<T>());
        let header = Parameter::Header { parameter_data, style: Default::default() };
        self.operation.parameters.push(ReferenceOr::Item(header));
    }

    /// Describes `T` as the whole body of the 200 response.
    pub(crate) fn json_response<T: JsonSchema>(&mut self) {
        self.success.content = content(JSON, self.generator.subschema_for::<T>());
    }

    /// Describes a 200 response that is text or a file.
    pub(crate) fn opaque_response(&mut self, media_type: &str, text: &str) {
        let schema = match media_type {
            BINARY => json_schema!({"type": "string", "format": "binary"}),
            _ => json_schema!({"type": "string"}),
        };
        self.success = Response { content: content(media_type, schema), ..response(text) };
    }

    /// Names the schema of a server-sent event in the text of the 200 response. OpenAPI 3.1 has no field for it.
    pub(crate) fn event<T: JsonSchema>(&mut self, name: &str) {
        self.generator.subschema_for::<T>();
        self.success.description += &format!("\n- `{name}`: schema `{}`", T::schema_name());
    }

    /// Adds a header to the 200 response.
    pub(crate) fn response_header<T: JsonSchema>(&mut self, name: &str, purpose: &str) {
        let header = Header {
            description: Some(purpose.to_owned()),
            format: ParameterSchemaOrContent::Schema(schema_object(self.generator.subschema_for::<T>())),
            style: Default::default(),
            required: false,
            deprecated: None,
            example: None,
            examples: Default::default(),
            extensions: Default::default(),
        };
        self.success.headers.insert(name.to_owned(), ReferenceOr::Item(header));
    }

    /// Adds a response without a body.
    pub(crate) fn empty_response(&mut self, status: Status, text: &str) {
        self.responses.responses.insert(status, ReferenceOr::Item(response(text)));
    }

    pub(super) fn finish(mut self) -> Operation {
        self.responses.responses.insert(OK, ReferenceOr::Item(self.success));
        self.responses.responses.sort_keys();
        Operation { responses: Some(self.responses), ..self.operation }
    }
}

pub(super) fn schema_object(mut json_schema: Schema) -> SchemaObject {
    portable::respell(&mut json_schema);
    SchemaObject { json_schema, external_docs: None, example: None }
}

fn response(text: &str) -> Response {
    Response { description: text.to_owned(), ..Response::default() }
}

fn content(media_type: &str, schema: Schema) -> Content {
    [(media_type.to_owned(), MediaType { schema: Some(schema_object(schema)), ..MediaType::default() })]
        .into()
}

fn parameter(name: &str, purpose: Option<&str>, schema: Schema) -> ParameterData {
    ParameterData {
        name: name.to_owned(),
        description: purpose.map(str::to_owned),
        format: ParameterSchemaOrContent::Schema(schema_object(schema)),
        required: false,
        deprecated: None,
        example: None,
        examples: Default::default(),
        explode: None,
        extensions: Default::default(),
    }
}

/// Turns the schema of an `Option<T>` into that of `T`: a query parameter can be absent, but not null.
fn without_null(field: &Value) -> Schema {
    let field = if field["anyOf"][1]["type"] == "null" { &field["anyOf"][0] } else { field };
    let mut keywords = field.as_object().cloned().unwrap_or_default();
    keywords.retain(|keyword, value| keyword != "description" && !value.is_null());

    if field["type"][1] == "null" {
        keywords.insert("type".to_owned(), field["type"][0].clone());
    }
    keywords.into()
}

//! Resources as `export` and `route list -o json` print them, which `apply` reads.

use kenger_sdk::Client;
use kenger_types::api::FileObject;
use kenger_types::resource::{Kind, Resource};
use kenger_types::route::Route;
use kenger_types::secret;
use serde_json::{Value, json};

use super::manifest;
use crate::command::file::Digests;
use crate::error::CommandError;
use crate::output::Output;

pub(in crate::command) struct Listing<'a> {
    /// Each with the spec to print.
    resources: Vec<(&'a Resource, Value)>,
    digests: Digests,
}

impl<'a> Listing<'a> {
    pub(in crate::command) async fn new(
        client: &Client,
        listed: &'a [Resource],
        selection: &[String],
        stale: bool,
        output: Output,
    ) -> Result<Self, CommandError> {
        let mut resources = Vec::new();
        for resource in listed {
            let find = secret::of_kind(resource.kind.as_str());
            let mut spec = resource.spec.value();
            if !is_withheld(resource) {
                output.require_choice(
                    find(&mut spec).keys().next().map(|first| format!("{first} of {}", resource.key())),
                )?;
            } else if output.shows_secrets() {
                let message = format!("only an admin token gets the secrets of {}", resource.key());
                return Err(CommandError::Denied(message));
            }
            resources.push((resource, output.conceal(find, &spec)));
        }

        let objects = Vec::from_iter(listed.iter().map(|it| FileObject::resource(&it.key(), &it.spec)));
        Ok(Self { resources, digests: Digests::fetch(client, &objects, selection, stale, output).await? })
    }

    pub(in crate::command) fn json(&self) -> Vec<Value> {
        let item = |(resource, spec): &(&Resource, Value)| {
            let mut item = json!(resource);
            item["spec"] = spec.clone();
            item
        };
        let mut items = Vec::from_iter(self.resources.iter().map(item));
        self.digests.add_to(&mut items);
        items
    }

    pub(super) fn toml(&self) -> Result<String, toml::ser::Error> {
        let specs = self.resources.iter().map(|(resource, spec)| (resource.key(), spec.clone()));
        Ok(manifest::render(specs)? + &self.digests.render()?)
    }
}

/// Returns whether the token has got a route without its secrets.
fn is_withheld(resource: &Resource) -> bool {
    resource.kind.as_str() == Route::NAME
        && resource.spec.decode_known().is_ok_and(|route: Route| route.is_withheld())
}

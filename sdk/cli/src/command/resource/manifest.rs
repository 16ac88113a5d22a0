//! The file of `export` and `apply`: TOML with one table `[KIND.NAME]` for each resource, or the JSON of `export -o json`.

use std::collections::BTreeMap;

use kenger_manifest::{distinguish_headers, normalize_route, route_name, spec_fields};
use kenger_types::resource::{Kind, ResourceKey, Spec};
use kenger_types::route::Route;
use kenger_types::{Invalid, parse};
use serde::Deserialize;
use toml::{Table, Value};

use crate::command::file::Digests;
use crate::document;

/// Fits the largest export, also as UTF-16. TOML repeats a route's name for each of its five tables.
pub(super) const MAX_BYTES: u64 = 128 << 20;

/// Has no time or revision, so that the file changes only with the resources.
const HEADER: &str = "# Kenger resources, for `kengerctl apply`.\n";

pub(super) type Manifest = BTreeMap<ResourceKey, Spec>;

/// Sorts kinds, names and fields.
pub(super) fn render(
    specs: impl IntoIterator<Item = (ResourceKey, serde_json::Value)>,
) -> Result<String, toml::ser::Error> {
    let mut kinds = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (key, spec) in specs {
        kinds.entry(key.kind).or_default().insert(key.name, distinguish_headers(spec));
    }
    Ok(format!("{HEADER}\n{}", toml::to_string(&kinds)?))
}

/// An item of `export -o json`, whose other fields describe the stored resource.
#[derive(Deserialize)]
struct JsonEntry {
    kind: String,
    name: String,
    spec: Spec,
    digest: Option<String>,
}

pub(super) fn parse(text: &str) -> Result<(Manifest, Digests), Invalid> {
    if !document::is_json_list(text) {
        return parse_toml(text);
    }

    parse::check_json_item_sizes(text, 1)?;
    parse::check_lossless(text)?;
    let entries: Vec<JsonEntry> = serde_json::from_str(text).map_err(|error| Invalid(error.to_string()))?;
    let mut manifest = Manifest::new();
    for JsonEntry { kind, name, spec, .. } in &entries {
        insert(&mut manifest, kind, name, Ok(spec.value()))?;
    }
    Ok((manifest, Digests::of_items(entries.into_iter().map(|entry| entry.digest))))
}

fn parse_toml(text: &str) -> Result<(Manifest, Digests), Invalid> {
    let mut kinds: Table = document::parse_toml(text, document::RESOURCE_CONTAINERS_MAX)?;
    let digests = Digests::take(&mut kinds)?;

    let mut manifest = Manifest::new();
    for (kind, resources) in kinds {
        let Value::Table(resources) = resources else {
            return Err(Invalid(format!(
                "{kind}: expected tables of the form [KIND.NAME], such as [policy.web] or [route.\"shop.example.com\"]"
            )));
        };
        for (name, fields) in resources {
            insert(&mut manifest, &kind, &name, to_json(&kind, &name, &fields))?;
        }
    }
    Ok((manifest, digests))
}

fn to_json(kind: &str, name: &str, fields: &Value) -> Result<serde_json::Value, Invalid> {
    let Value::Table(table) = fields else {
        return Err(Invalid(format!("expected a table of the form [{kind}.NAME]")));
    };
    let json = spec_fields(table)?;

    // TOML reads [route.shop.example] as a route "shop" that has only the table "example".
    if kind == Route::NAME && table.values().all(Value::is_table) && !name.contains('.') {
        let remedy = "quote a host with dots, as in [route.\"shop.example.com\"]";
        return Err(Invalid(format!("no namespace or redirect; {remedy}")));
    }
    Ok(json)
}

/// An error, also that in `fields`, begins with the kind and name.
fn insert(
    manifest: &mut Manifest,
    kind: &str,
    name: &str,
    fields: Result<serde_json::Value, Invalid>,
) -> Result<(), Invalid> {
    let entry = fields.and_then(|mut json| {
        let name = if kind == Route::NAME {
            normalize_route(&mut json)?;
            route_name(name)?
        } else {
            parse::trim(name).parse()?
        };
        Ok((ResourceKey { kind: kind.parse()?, name }, json.try_into()?))
    });
    let (key, spec) = entry.map_err(|error| Invalid(format!("{kind} {name:?}: {error}")))?;

    match manifest.insert(key.clone(), spec) {
        Some(_) => Err(Invalid(format!("{key} occurs twice, perhaps in different spellings; keep one"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::resource::Resource;
    use kenger_types::{Revision, Timestamp};
    use serde_json::json;

    use super::*;

    #[test]
    fn any_kind_is_read_back_and_the_order_is_stable() {
        let mut resources = [
            (
                "later",
                "shop.example/购物 \"车\"",
                json!({"a": {"b": [0.01, 5]}, "to": [{"ns": "x\n\u{1b}"}], "z": true}),
            ),
            ("policy", "shop.prod", json!({})),
            ("policy", "a", json!({"health": {"rise": 2}})),
        ]
        .map(|(kind, name, spec)| {
            let key = ResourceKey { kind: kind.parse().unwrap(), name: name.parse().unwrap() };
            Resource::new(key, None, spec.try_into().unwrap(), Timestamp::from_unix_ms(0), Revision(1))
        });

        let render = |resources: &[Resource]| render(resources.iter().map(|it| (it.key(), it.spec.value())));
        let parse = |text: &str| parse(text).map(|(manifest, _)| manifest);
        let text = render(&resources).unwrap();
        resources.reverse();
        assert_eq!(render(&resources).unwrap(), text);
        assert_eq!(parse(&serde_json::to_string_pretty(&resources).unwrap()), parse(&text));
        assert_eq!(parse(&text), Ok(resources.map(|resource| (resource.key(), resource.spec)).into()));
        assert_eq!(parse(&render(&[]).unwrap()), Ok(Manifest::new()));
    }

    #[test]
    fn errors_name_the_line_or_the_entry() {
        for (text, expected) in [
            ("[policy.web]\n[policy.web]", "line 2: duplicate key"),
            ("[policy.web]\nhost = “a”", "typographic quote"),
            ("[[policy]]\nname = 'web'", "policy: expected tables"),
            ("[policy]\nrise = 1", "policy \"rise\": expected a table"),
            ("[route.shop.example]\nnamespace = 'web'", "quote a host with dots"),
            ("[route.'a.example']\n[route.'https://A.example/']", "route \"a.example\" occurs twice"),
            ("[policy.web]\n[policy.'web ']", "policy \"web\" occurs twice"),
            (r#"[{"kind": "policy", "name": "web"}]"#, "missing field `spec` at line 1"),
            ("[[_export]]\ndigests = []\nrate = '1/s'", "put new lines above this table"),
            ("[policy.'']", "must not be empty"),
            ("[policy.web.timeouts]\nresponse = inf", "policy \"web\": timeouts.response: inf"),
            ("[policy.web.timeouts]\nresponse = 00:05:00", "timeouts.response: 00:05:00 is a TOML date"),
        ] {
            let error = parse(text).unwrap_err().0;
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}

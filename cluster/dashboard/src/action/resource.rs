//! Adds, edits and deletes routes and policies, in the syntax of `kengerctl apply`.

use kenger_manifest::{normalize_route, route_name, spec_fields, spec_lines};
use kenger_types::api::{ResourceBatch, ResourceDelete, ResourcePut, path};
use kenger_types::policy::Policy;
use kenger_types::resource::{Kind, PublicKind, Resource, ResourceKey, Spec};
use kenger_types::route::Route;
use kenger_types::{Invalid, NamespaceName, Revision, parse, secret};
use maud::{Markup, html};
use serde_json::Value;

use super::editor::Editor;
use super::obstacle::Obstacle;
use super::scope::{Dialog, Plan, words};
use crate::diff::diff;

const ROUTE_EXAMPLE: &str = "strip_prefix = true\ncompress = true\nrate = \"50/s\"\n\n# Instead of a namespace:\n\
                             redirect = \"https://www.example.com\"";
const POLICY_EXAMPLE: &str = "balance.method = \"least_requests\"\nrollout.auto = true";
const NAMESPACE: &str = "namespace";
const PASSWORD_HASH: &str = "password-hash";

impl Editor<'_> {
    /// Returns `None` if the route was deleted before the dialog opened.
    pub(super) fn route(&self, found: Option<&Resource>) -> Option<Dialog> {
        let language = self.language;
        if self.is_gone(found.is_some()) {
            return None;
        }
        let current = found.filter(|_| !self.is_new());
        let mut options = current.map(|route| route.spec.clone()).unwrap_or_default().value();
        let stored_target = options.as_object_mut().and_then(|options| options.remove(NAMESPACE));
        let is_hidden = self.hide(&mut options);
        let stored_options = spec_lines(&options);
        let target =
            self.typed("target", stored_target.as_ref().and_then(Value::as_str).unwrap_or_default()).trim();
        let text = self.typed("text", &stored_options);

        let plan = self.check_name(found.is_some()).and_then(|()| {
            let mut spec = parse_toml(text)?;
            self.set_target(&mut spec, target)?;
            self.set_password(&mut spec)?;
            normalize_route(&mut spec)?;
            let name = route_name(self.name())?;
            self.put::<Route>(name.as_str(), current, spec)
        });

        let fields = html! {
            (self.name_input(language.of("Host and path", "主机与路径"), "shop.example.com/api"))
            label { (language.of("Namespace", "命名空间")) input type="text" name="target" value=(target); }
            (self.text_area(language.of("Options (TOML)", "选项（TOML）"), text, ROUTE_EXAMPLE))
            (self.reveal_link(is_hidden))
            (self.login_inputs())
            (self.conflict_check(revision(current)).input(language))
        };
        let name = self.name();
        let title = match current {
            Some(_) => say!(language, "Save the route {name}", "保存路由 {name}"),
            None if !self.is_new() => say!(language, "Create {name} again", "重新创建 {name}"),
            None => language.of("Add the route", "添加路由").to_owned(),
        };
        Some(Dialog { title, fields, plan })
    }

    /// Returns whether it has hidden a secret of the route.
    fn hide(&self, route: &mut Value) -> bool {
        !self.shows_secrets() && secret::hide(secret::of_route, route)
    }

    /// Adds the namespace of the field to the options, unless they name another one.
    fn set_target(&self, options: &mut Value, target: &str) -> Result<(), Obstacle> {
        if target.is_empty() {
            return Ok(());
        }
        if let Some(written) = options.get(NAMESPACE).filter(|written| *written != target) {
            return Err(Obstacle::Mistake(say!(
                self.language,
                "The options have namespace = {written}, but the field Namespace has {target}. Remove one of them.",
                "选项中写的是 namespace = {written}，而“命名空间”一栏是 {target}。请删除其中一个。"
            )));
        }
        options[NAMESPACE] = target.into();
        Ok(())
    }

    /// The password has no name, so that no form sends it. `dialog.js` has it hashed, and adds the hash to the fields.
    fn login_inputs(&self) -> Markup {
        let language = self.language;
        html! {
            fieldset {
                legend { (language.of("Require a login: add a user, or change a password", "要求登录：添加用户或修改密码")) }
                label { (language.of("User", "用户")) input type="text" name="user" value=(self.typed("user", "")); }
                label { (language.of("Password", "密码")) input type="password" data-hashed=(PASSWORD_HASH) autocomplete="new-password"; }
            }
            // Without a button, Enter submits no form that has several fields.
            button hidden {}
        }
    }

    /// Adds the user of the fields to those in the options.
    fn set_password(&self, options: &mut Value) -> Result<(), Obstacle> {
        let language = self.language;
        let missing = match (self.typed("user", "").trim(), self.typed(PASSWORD_HASH, "")) {
            ("", "") => return Ok(()),
            ("", _) => language.of("Enter the user for this password.", "请输入此密码对应的用户。"),
            (_, "") => language.of("Enter the password of this user.", "请输入此用户的密码。"),
            (user, hash) => {
                // Validation rejects `passwords` of another type.
                if let passwords @ (Value::Null | Value::Object(_)) = &mut options["passwords"] {
                    passwords[user] = hash.into();
                }
                return Ok(());
            }
        };
        Err(Obstacle::Notice(missing.to_owned()))
    }

    pub(super) fn delete_route(&self, route: &Resource) -> Dialog {
        let language = self.language;
        let name = route.name.as_str();
        let mut batch = ResourceBatch::default();
        let check = self.conflict_check(route.mod_revision);
        let base = check.base();
        batch.delete.push(ResourceDelete::new(route.key(), Some(base)));

        let warning = language.of(
            "Its requests go to a less specific route, or get status 404.",
            "它的请求将转到范围更大的路由，或返回 404。",
        );
        let command = words(["route", "delete", name, &format!("--if-revision={base}")]);
        let mut spec = route.spec.value();
        let is_hidden = self.hide(&mut spec);
        let plan = Plan {
            warnings: vec![warning.to_owned()],
            diff: diff(language, &spec_lines(&spec), ""),
            has_conflict: check.has_conflict(),
            ..Plan::new(path::RESOURCE_BATCH, &batch, command)
        };
        Dialog {
            title: say!(language, "Delete the route {name}", "删除路由 {name}"),
            fields: html! { (self.reveal_link(is_hidden)) (check.input(language)) },
            plan: Ok(plan),
        }
    }

    pub(super) fn policy(&self, name: &NamespaceName, current: Option<&Resource>) -> Dialog {
        let language = self.language;
        let stored = current.map(|policy| spec_lines(&policy.spec.value())).unwrap_or_default();
        let text = self.typed("text", &stored);

        let plan = parse_toml(text).and_then(|spec| self.put::<Policy>(name.as_str(), current, spec));
        let fields = html! {
            (self.text_area(language.of("Policy (TOML)", "策略（TOML）"), text, POLICY_EXAMPLE))
            (self.conflict_check(revision(current)).input(language))
        };
        Dialog { title: say!(language, "Save the policy of {name}", "保存 {name} 的策略"), fields, plan }
    }

    /// The diff shows the spec as it will be stored.
    fn put<K: Kind>(
        &self,
        name: &str,
        current: Option<&Resource>,
        mut spec: Value,
    ) -> Result<Plan, Obstacle> {
        let language = self.language;
        let find = secret::of_kind(K::NAME);
        let stored = current.map(|resource| resource.spec.clone()).unwrap_or_default();
        if let Some(missing) = secret::keep_stored(find, &mut spec, stored.value()).first() {
            return Err(Invalid(format!("{missing} is hidden, but none is stored")).into());
        }
        let (key, spec) = normalize::<K>(name, spec)?;
        if spec == stored {
            return Err(self.unchanged());
        }

        // The page has the request too, so that gets only the secrets which the viewer has typed.
        let [mut before, mut after, mut sent] = [stored.value(), spec.value(), spec.value()];
        if !self.shows_secrets() {
            secret::hide_stored(find, &mut sent, stored.value());
            secret::hide_change(find, &mut before, &mut after);
        }

        let lines = spec_lines(&sent);
        let input = format!("[{}.{}]\n{lines}", K::NAME, kenger_manifest::toml_key(key.name.as_str()));
        let check = self.conflict_check(revision(current));
        let mut batch = ResourceBatch::default();
        batch.create_namespaces = true;
        batch.put.push(ResourcePut::new(key, sent.try_into()?, Some(check.base())));

        let plan = Plan {
            effects: vec![
                language
                    .of("All gateways apply the change immediately.", "所有网关会立即应用此更改。")
                    .to_owned(),
            ],
            diff: diff(language, &spec_lines(&before), &spec_lines(&after)),
            input: Some(input),
            has_conflict: check.has_conflict(),
            ..Plan::new(path::RESOURCE_BATCH, &batch, words(["apply", "-"]))
        };
        Ok(plan)
    }
}

fn normalize<K: Kind>(name: &str, spec: Value) -> Result<(ResourceKey, Spec), Invalid> {
    let key = ResourceKey::of::<K>(name)?;
    Ok((key, PublicKind::of::<K>().normalize(&spec.try_into()?)?))
}

/// Returns the `if_revision` of a write: 0 if the resource must not exist.
fn revision(current: Option<&Resource>) -> Revision {
    current.map_or(Revision(0), |resource| resource.mod_revision)
}

fn parse_toml(text: &str) -> Result<Value, Obstacle> {
    /// Leaves room for spaces and comments. Parsing takes up to 100 times as much.
    const TOML_MAX_BYTES: usize = 4 * kenger_types::limits::RESOURCE_SPEC_MAX_BYTES;

    if text.len() > TOML_MAX_BYTES {
        return Err(Invalid(format!(
            "the text must have at most {TOML_MAX_BYTES} bytes, not {}",
            text.len()
        ))
        .into());
    }
    let table = toml::from_str(text).map_err(|error: toml::de::Error| {
        parse::syntax_error(text, error.span().unwrap_or_default().start, error.message())
    })?;
    Ok(spec_fields(&table)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_examples_are_valid() {
        normalize::<Route>("shop.example.com/api", parse_toml(ROUTE_EXAMPLE).unwrap()).unwrap();
        normalize::<Policy>("web", parse_toml(POLICY_EXAMPLE).unwrap()).unwrap();
    }
}

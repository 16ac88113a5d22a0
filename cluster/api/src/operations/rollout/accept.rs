//! `rollout/accept`

use std::collections::BTreeSet;

use kenger_cluster::state::{Command, NamespaceKey, Rejection};
use kenger_judge::Pattern;
use kenger_types::api::{AcceptedPaths, RolloutAccept};
use kenger_types::review::Change;
use kenger_types::{ErrorCode, parse};

use super::release::check_release;
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::review::make;
use crate::operations::{At, Authorized, Result, Reviewed, role};

/// The judge has no longer names.
const NAME_MAX_CHARS: usize = 400;
/// The methods in the judge's names.
const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "OTHER", "ANY"];
/// Maximum number of changed paths in an error message.
const LISTED_MAX: usize = 10;
/// Maximum number of paths in a request. Each is compared with all changed and accepted paths.
const NAMED_MAX: usize = 1_024;

pub(crate) async fn accept(
    api: &Api,
    caller: &Authorized<role::Admin>,
    Change { request, terms }: Change<RolloutAccept>,
) -> Result<At<Reviewed<AcceptedPaths>>> {
    let ns = &request.ns;
    caller.check(ns)?;
    check_release(api, caller, ns).await?;

    let conflict = |problem: String| {
        HttpError::new(ErrorCode::Conflict, format!("{problem}; see `kengerctl rollout status {ns}`"))
    };
    let state = api.member().state();
    let namespace =
        state.namespace(ns).ok_or_else(|| Rejection::NamespaceNotFound(NamespaceKey::Name(ns.clone())))?;
    let rollout = namespace
        .active_rollout()
        .ok_or_else(|| conflict(format!("{ns:?} has no rollout that is under way")))?;

    let now = api.member().rollouts().await?.remove(ns).filter(|now| now.step == rollout.step);
    let mut changed = now.map(|now| now.extension.changed_paths).unwrap_or_default();
    let accepted = &namespace.rollout_options.accepted;
    let named = if request.paths.is_empty() { &changed } else { &request.paths };
    if named.is_empty() && accepted.is_empty() {
        return Err(conflict(format!(
            "no changed path of {ns:?} holds the rollout, so there is nothing to accept"
        )));
    }

    let paths = select(named, &changed, accepted)?;
    paths.iter().for_each(|real| remove_placeholder(&mut changed, real));
    let rollout = request.rollout.unwrap_or(rollout.id);
    let made =
        make(api, caller, Command::AcceptPaths { ns_id: namespace.id, rollout, paths }, &terms).await?;

    let mut response = AcceptedPaths::default();
    response.accepted.clone_from(&made.namespace()?.rollout_options.accepted);
    changed.retain(|name| !response.accepted.contains(name));
    response.changed_paths = changed;
    Ok(made.respond(response))
}

/// Returns the names to accept. A path that has not changed is accepted in advance, unless the rollout would stay on hold: then it
/// is probably a typo.
fn select(named: &[String], changed: &[String], accepted: &BTreeSet<String>) -> Result<BTreeSet<String>> {
    if named.len() > NAMED_MAX {
        return Err(HttpError::invalid("paths", format!("a request must have at most {NAMED_MAX} paths")));
    }

    // With the accepted ones, a repeated request selects the same names.
    let known: BTreeSet<_> = changed.iter().chain(accepted).map(String::as_str).collect();
    let mut paths = BTreeSet::new();
    let mut unknown = None;
    for text in named {
        if known.contains(text.as_str()) {
            paths.insert(text.clone());
            continue;
        }

        let (method, path) = read_name(text)?;
        let mut found: Vec<_> = known.iter().filter_map(|name| name.split_once(' ')).collect();
        // A gateway reports a path under its real name once an operator has accepted that.
        let real = Pattern::new(b"GET", path.as_bytes());
        let real = real.as_str().trim_start_matches("GET ");
        found.iter_mut().filter(|(_, pattern)| may_conceal(pattern, real)).for_each(|name| name.1 = real);
        found.retain(|(_, pattern)| covers(pattern, path));
        let only_method =
            found.first().map(|first| first.0).filter(|first| found.iter().all(|other| other.0 == *first));
        let method = method.or(only_method).unwrap_or("GET");
        found.retain(|name| name.0 == method);
        if found.is_empty() {
            unknown = Some(format!("{method} {path}"));
            found.push((method, path));
        }
        paths.extend(found.iter().map(|(method, path)| format!("{method} {path}")));
    }

    let pending: Vec<_> = changed.iter().filter(|name| !accepted.contains(*name)).collect();
    if let Some(name) = unknown.filter(|_| pending.iter().any(|name| !paths.contains(*name))) {
        let listed: Vec<_> = pending.iter().take(LISTED_MAX).map(|name| format!("{name:?}")).collect();
        let more = if pending.len() > LISTED_MAX { " and more" } else { "" };
        let message = format!(
            "{name:?} is not a changed path, so nothing was accepted. The rollout is held by {}{more}; name these paths, or \
             none to accept all",
            listed.join(", ")
        );
        return Err(HttpError::new(ErrorCode::Conflict, message));
    }
    Ok(&paths - accepted)
}

/// Returns whether a pattern such as `/orders/*` stands for a path. `/**` would cover every typo.
fn covers(pattern: &str, path: &str) -> bool {
    let is_below = pattern.strip_suffix("**").is_some_and(|directory| path.starts_with(directory));
    let is_counted = Pattern::new(b"GET", path.as_bytes()).belongs_to(&format!("GET {pattern}"));
    pattern == path || (pattern != "/**" && (is_below || is_counted))
}

/// Returns whether a pattern with placeholders, such as `/wiki/{3fa9}`, may stand for the `real` one.
fn may_conceal(pattern: &str, real: &str) -> bool {
    let matches =
        |(shown, real): (&str, &str)| shown == real || (shown.starts_with('{') && !matches!(real, "" | "*"));
    pattern.split('/').count() == real.split('/').count()
        && pattern.split('/').zip(real.split('/')).all(matches)
}

/// Removes the name under which a path was reported until it was accepted. If several may be that name, only the gateway knows which.
fn remove_placeholder(changed: &mut Vec<String>, real: &str) {
    if changed.iter().filter(|name| may_conceal(name, real)).count() == 1 {
        changed.retain(|name| !may_conceal(name, real));
    }
}

/// Reads the method and path of `POST /orders/*` or `/old`.
fn read_name(text: &str) -> Result<(Option<&'static str>, &str)> {
    if text.chars().count() > NAME_MAX_CHARS {
        return Err(HttpError::invalid(
            "paths",
            format!("a path must have at most {NAME_MAX_CHARS} characters"),
        ));
    }

    let text = parse::trim(text);
    let (word, path) = text.split_once(' ').unwrap_or(("", text));
    let method = METHODS.into_iter().find(|method| method.eq_ignore_ascii_case(word));
    let path = path.trim_start();
    let is_path = path.starts_with('/') && !path.contains(char::is_control);
    if !is_path || (method.is_none() && !word.is_empty()) {
        return Err(HttpError::invalid(
            "paths",
            format!("{text:?} is not a path such as /old or 'POST /orders/*'"),
        ));
    }
    Ok((method, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_is_accepted_by_its_real_name_no_longer_holds() {
        let mut changed = ["GET /a/{3fa9}", "PUT /a/{3fa9}", "PUT /a/{77b0}"].map(str::to_owned).into();
        remove_placeholder(&mut changed, "GET /a/tea");
        remove_placeholder(&mut changed, "PUT /a/tea");
        assert_eq!(changed, ["PUT /a/{3fa9}", "PUT /a/{77b0}"]);
    }

    #[test]
    fn typed_paths_select_the_changed_ones() {
        let list = |text: &str| text.split_terminator(',').map(str::to_owned).collect::<Vec<_>>();
        for (named, changed, accepted, expected) in [
            ("/login", "POST /login,GET /a", "", Some("POST /login")),
            ("/a", "GET /a,POST /a", "", Some("GET /a")),
            ("/a", "POST /a", "GET /a", Some("")),
            ("put /a/17?b=c", "PUT /a/*,GET /a/*", "", Some("PUT /a/*")),
            ("/a/17", "GET /a/*,GET /a/17", "", Some("GET /a/*,GET /a/17")),
            ("/a.3f9.js,/b/c/d", "GET /*.js,GET /b/**", "", Some("GET /*.js,GET /b/**")),
            ("/wiki/tea", "GET /wiki/{3fa9}", "", Some("GET /wiki/tea")),
            ("/wiki/{3fa9}", "GET /wiki/{3fa9},GET /wiki/{77b0}", "", Some("GET /wiki/{3fa9}")),
            ("/blog/tea", "GET /wiki/{3fa9}", "", None),
            ("/a,/later", "GET /a", "", Some("GET /a,GET /later")),
            ("/later", "GET /a", "GET /a", Some("GET /later")),
            ("/a,/typo", "GET /a,GET /b", "", None),
            ("/typo", "GET /,GET /*,GET /**", "", None),
            ("/a/17/b", "GET /a/*", "", None),
            ("/a", "PUT /a,POST /a", "", None),
            ("POST /a", "GET /a", "", None),
            ("GTE /a", "", "", None),
        ] {
            let selected = select(&list(named), &list(changed), &list(accepted).into_iter().collect());
            assert_eq!(selected.ok().map(Vec::from_iter), expected.map(list), "{named} of {changed}");
        }
    }
}

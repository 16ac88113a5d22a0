//! The API tokens and their rights. A session can neither see a secret nor create one.

use std::collections::BTreeSet;

use kenger_types::token::{Rights, TokenInfo, TokenStatus};
use maud::{Markup, html};

use crate::format::{UNKNOWN, ago, join, relative_time};
use crate::language::Language;
use crate::list::{Column, Listing};
use crate::model::{List, Viewer};
use crate::search::{Search, Searchable};

pub(crate) fn tokens(viewer: &Viewer, tokens: &List<TokenInfo>) -> Markup {
    let language = viewer.language;
    let listing = Listing {
        language,
        title: language.of("API tokens", "API 令牌"),
        search_hint: language.of("Name, status, role or scope", "名称、状态、角色或范围"),
        filter: None,
        add: None,
        list: tokens,
    };
    let columns = [
        Column::new(language.of("Token", "令牌")),
        Column::new(language.of("Status", "状态")),
        Column::new(language.of("Role", "角色")),
        Column::new(language.of("Scope", "范围")),
        Column::new(language.of("Created", "创建时间")).class("minor"),
        Column::new(language.of("Expires", "到期时间")).class("minor"),
    ];

    html! {
        (listing.render(columns, |token| row(viewer, token)))
        p.quiet {
            (language.of("Create and revoke tokens with ", "创建和吊销令牌请使用 ")) code { "kengerctl token" }
            (language.of(".", "。"))
        }
    }
}

impl Searchable for TokenInfo {
    fn is_found_by(&self, search: &Search) -> bool {
        search.finds(&self.name)
            || search.finds(&self.rights.role.to_string())
            || search.finds_words(|language| status(language, self).1)
            || search.finds_words(|language| scope(language, &self.rights).join("\n"))
    }
}

/// Returns the CSS class and the text of a token's status.
fn status(language: Language, token: &TokenInfo) -> (&'static str, &'static str) {
    match token.status {
        TokenStatus::Active => ("good", language.of("active", "有效")),
        TokenStatus::Expired => ("held", language.of("expired", "已过期")),
        _ => ("bad", language.of("revoked", "已吊销")),
    }
}

fn row(viewer: &Viewer, token: &TokenInfo) -> Markup {
    let language = viewer.language;
    let (class, status) = status(language, token);

    html! { tr {
        td.name { (token.name) " " small { (token.source.to_string()) } }
        td { span.badge.(class) { (status) } }
        td { (token.rights.role.to_string()) }
        td.name { @for line in scope(language, &token.rights) { div { (line) } } }
        td.minor {
            @if let Some(at) = token.created_at { (ago(viewer, at)) } @else { (UNKNOWN) }
            @if let Some(by) = &token.created_by { " " small { (by) } }
        }
        td.minor { @match token.expires_at {
            Some(at) => (relative_time(viewer, at)),
            None => (language.of("never", "永不")),
        } }
    } }
}

/// Describes the namespaces and grants of a token.
fn scope(language: Language, rights: &Rights) -> Vec<String> {
    fn list(language: Language, items: &BTreeSet<impl ToString>) -> Option<String> {
        (!items.is_empty()).then(|| join(language, items.iter().map(ToString::to_string)))
    }

    let all = || language.of("all namespaces", "所有命名空间").to_owned();
    let readable = rights.read_all_namespaces.then(all).or_else(|| list(language, &rights.read_namespaces));
    let lines = [
        Some(list(language, &rights.namespaces).unwrap_or_else(all)),
        readable.map(|names| say!(language, "reads {names}", "可读 {names}")),
        list(language, &rights.read_config)
            .map(|keys| say!(language, "reads configuration {keys}", "可读配置 {keys}")),
        list(language, &rights.write_config)
            .map(|keys| say!(language, "writes configuration {keys}", "可写配置 {keys}")),
        rights.keys.then(|| language.of("fetches private keys", "可获取私钥").to_owned()),
        list(language, &rights.invites).map(|roles| say!(language, "invites {roles}", "可邀请 {roles}")),
    ];
    lines.into_iter().flatten().collect()
}

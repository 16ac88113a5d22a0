//! The HTML document around a view.

use kenger_types::ApiError;
use maud::{DOCTYPE, Markup, PreEscaped, html};

use crate::error::{describe, headlines};
use crate::language::Language;
use crate::link::member_link;
use crate::model::{Figures, Viewer};
use crate::navigation::{Tab, navigation};
use crate::view::Part;

/// Served as `/ui/page.js` and `/ui/page.css`.
pub const SCRIPT: &str = concat!(include_str!("dialog.js"), include_str!("page.js"));
pub const STYLE: &str = include_str!("page.css");

/// The letter K.
const ICON: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Crect width='16' \
                    height='16' rx='3' fill='%231f6feb'/%3E%3Cpath d='M5 3v10M11 3L5 8.5L11 13' stroke='white' stroke-width='2' \
                    fill='none'/%3E%3C/svg%3E";

/// Returns the whole document of a view. `subtitle`: what it shows of its section, if not all. If it `is_live`, `page.js`
/// keeps the parts current.
pub fn document(
    viewer: &Viewer,
    figures: &Figures,
    tab: Tab,
    subtitle: Option<&str>,
    parts: &[Part],
    is_live: bool,
) -> String {
    let language = viewer.language;
    let title = subtitle.unwrap_or(tab.title(language));

    let content = html! {
        a.skip href="#main" { (language.of("Skip to the content", "跳到正文")) }
        header {
            a.brand href="/ui/" { span aria-hidden="true" { "K" } "Kenger" }
            (navigation(viewer, tab))
            div.account {
                (switch(language))
                @if let Some(name) = &viewer.token_name {
                    span.token title=(name) { span.minor { (language.of("Token: ", "令牌：")) } (name) }
                    form data-send="/ui/logout" data-body="{}" {
                        button type="submit" { (language.of("Log out", "退出登录")) } output.bad role="alert" {}
                    }
                }
            }
        }
        div.content {
            @if viewer.token_name.is_some() { (token_offer(language)) }
            @if is_live { p #connection role="status" hidden {
                (language.of("The connection is lost, so the data is stale. Reconnecting …", "连接已断开，数据不是最新的，正在重试……"))
            } }
            main #main {
                h1 { @if subtitle.is_some() { a href=(tab.path()) { (tab.title(language)) } " / " } (title) }
                @for part in parts {
                    section id=(part.id) aria-live=[(part.id == "alerts").then_some("polite")] { (PreEscaped(&part.html)) }
                }
            }
            footer { (origin(viewer, figures)) }
        }
        @if is_live {
            dialog #dialog aria-labelledby="action-title" {}
            div #tooltip role="status" hidden {}
        }
    };
    page(language, title, &content)
}

/// Explains where the page comes from, and which other addresses have it.
fn origin(viewer: &Viewer, figures: &Figures) -> Markup {
    let language = viewer.language;
    if viewer.is_passed_on {
        let text = "A gateway forwards this dashboard, and fails over to another member if necessary.";
        return html! { p { (language.of(text, "本页面经过网关，某个成员出现故障时会自动切换到其他成员。")) } };
    }
    let Some(status) = &figures.cluster else { return html! {} };
    let (id, others) = (status.member_id, status.members.iter().filter(|it| it.id != status.member_id));
    let links: Vec<_> = others.filter_map(|member| member_link(viewer, &member.api)).collect();
    html! {
        p {
            (say!(language, "Member {id} serves this dashboard.", "本页面由成员 {id} 提供。"))
            @if !links.is_empty() {
                " " (language.of("If it fails, open that of another member:", "如果它出现故障，请打开其他成员的页面："))
                @for link in links { " " (link) }
            } @else if status.members.len() > 1 {
                " " (language.of("If it fails, open that of another member.", "如果它出现故障，请打开其他成员的页面。"))
            }
        }
    }
}

/// Asks for a token.
pub fn login(language: Language) -> String {
    let content = html! { main.narrow {
        h1.brand { span aria-hidden="true" { "K" } "Kenger" }
        p { (language.of(
            "Enter a token of this cluster. With the role read you can look, with admin also make changes.",
            "请输入本集群的令牌。read 角色可以查看，admin 角色还可以修改。"
        )) }
        form data-send="/ui/login" data-body="{}" {
            label { (language.of("Token", "令牌")) " "
                input type="password" name="token" autocomplete="current-password" required autofocus; }
            " " button type="submit" { (language.of("Log in", "登录")) }
            output.bad role="alert" {}
        }
        noscript { p.bad { (language.of("The dashboard needs JavaScript.", "本页面需要 JavaScript。")) } }
        p { (switch(language)) }
    } };
    page(language, "", &content)
}

/// Shows an error of the API; `None` if the response was not one.
pub fn error_page(language: Language, error: Option<&ApiError>) -> String {
    let content = html! { main.narrow {
        p.bad role="alert" { @match error {
            Some(error) => (describe(language, error)),
            None => (language.of("The member sent an unexpected response.", "成员返回了意外的响应。")),
        } }
        (token_offer(language))
        p.actions { a href="/ui/" { (Tab::Overview.title(language)) } }
    } };
    page(language, "", &content)
}

/// Asks before the token of a link replaces the session. `page.js` fills it in and shows it.
fn token_offer(language: Language) -> Markup {
    html! { form #token-offer data-send="/ui/login" data-body="{}" role="alert" hidden {
        p { (language.of(
            "This link contains a token, but you are already logged in. Log in with the link's token instead?",
            "此链接带有令牌，但你已经登录。要改用链接中的令牌登录吗？"
        )) }
        input type="hidden" name="token";
        button type="submit" { (language.of("Use the link's token", "使用链接中的令牌")) } " "
        button type="reset" { (language.of("Keep my session", "保持当前会话")) }
        output.bad role="alert" {}
    } }
}

/// Links to the same page in the other language.
fn switch(language: Language) -> Markup {
    let (other, name) = match language {
        Language::English => (Language::Chinese.tag(), "中文"),
        Language::Chinese => (Language::English.tag(), "English"),
    };
    html! { a href="" data-language=(other) lang=(other) { (name) } }
}

fn page(language: Language, title: &str, content: &Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang=(language.tag()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { @if !title.is_empty() { (title) " · " } "Kenger" }
                link rel="icon" href=(ICON);
                link rel="stylesheet" href="/ui/page.css";
                script src="/ui/page.js" defer {}
            }
            (body(language, content))
        }
    };
    page.into_string()
}

/// The attributes are the texts of `dialog.js`.
fn body(language: Language, content: &Markup) -> Markup {
    let lost = language.of(
        "No response. Check whether the change was made before you try again.",
        "没有响应。重试之前，请先检查更改是否已生效。",
    );
    let unavailable =
        language.of("The member does not respond. Nothing has been changed.", "成员没有响应，未做任何更改。");
    let changed = language.of(
        "The effect has changed just now, so nothing was sent. Check it, and confirm again.",
        "此操作的影响刚刚发生了变化，因此尚未执行。请检查后再次确认。",
    );
    let logged_out = language.of(
        "Your session has ended. Log in again to continue with what you have typed.",
        "会话已结束。重新登录后可继续编辑，已输入的内容不会丢失。",
    );
    let invalid_token = language.of(
        "The token is invalid: it has a space or another character that no token has. Copy it again.",
        "令牌无效：其中有空格或其他不属于令牌的字符，请重新复制。",
    );
    let discard = language.of("Discard what you have typed?", "要放弃已输入的内容吗？");

    html! {
        body data-errors=[headlines(language)] data-lost=(lost) data-unavailable=(unavailable) data-changed=(changed)
            data-logged-out=(logged_out) data-invalid-token=(invalid_token) data-discard=(discard) { (content) }
    }
}

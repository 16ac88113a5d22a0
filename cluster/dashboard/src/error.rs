//! Headlines for the errors of the API, whose messages are in English unless they have a code.

use kenger_types::reason::code;
use kenger_types::{ApiError, ErrorCode};
use maud::{Markup, html};
use serde_json::{Map, Value, json};

use crate::language::Language;

const CHINESE: &[(ErrorCode, &str)] = &[
    (ErrorCode::InvalidArgument, "参数无效。"),
    (ErrorCode::Unauthenticated, "令牌缺失或无效。"),
    (ErrorCode::PermissionDenied, "你的令牌没有此权限。"),
    (ErrorCode::NamespaceNotFound, "命名空间不存在。"),
    (ErrorCode::NodeNotFound, "节点不存在。"),
    (ErrorCode::ConfigNotFound, "配置项不存在。"),
    (ErrorCode::ConfigExists, "配置项已存在。"),
    (ErrorCode::PathNotFound, "对象不存在，或该操作已不可用。"),
    (ErrorCode::MethodNotAllowed, "不支持该请求方法。"),
    (ErrorCode::NamespaceExists, "命名空间已存在。"),
    (ErrorCode::RevisionMismatch, "内容已被他人修改，本次更改未生效。"),
    (ErrorCode::Conflict, "当前状态不允许此操作。"),
    (ErrorCode::PayloadTooLarge, "请求过大。"),
    (ErrorCode::UnsupportedMediaType, "不支持该请求格式。"),
    (ErrorCode::TooManyRequests, "请求过多，操作未执行，请稍后重试。"),
    (ErrorCode::Internal, "成员内部错误。重试之前，请先检查更改是否已生效。"),
    (ErrorCode::NoLeader, "集群没有可用的 leader，操作未执行，请稍后重试。"),
    (ErrorCode::NotReady, "成员尚未就绪，操作未执行，请稍后重试。"),
    (ErrorCode::OutcomeUnknown, "结果未知。重试之前，请先检查更改是否已生效。"),
    (ErrorCode::NotImplemented, "不支持此功能。"),
];

/// Shows an error. English needs no headline, nor does a message that the catalog translates.
pub(crate) fn describe(language: Language, error: &ApiError) -> Markup {
    if let Some(reason) = error.coded_message.as_ref().filter(|reason| reason.code() != code::verbatim) {
        return html! { (language.reason(reason)) };
    }

    let found = CHINESE.iter().find(|(code, _)| *code == error.error);
    match found.filter(|_| language == Language::Chinese) {
        Some((_, headline)) => html! { (headline) " " small lang="en" { (error.message) } },
        None => html! { (error.message) },
    }
}

/// Returns the headlines by error code as a JSON object, for the errors that `dialog.js` gets from the API.
pub(crate) fn headlines(language: Language) -> Option<String> {
    let entry =
        |(code, headline): &(ErrorCode, &str)| Some((json!(code).as_str()?.to_owned(), json!(headline)));
    let object = || Value::Object(CHINESE.iter().filter_map(entry).collect::<Map<_, _>>()).to_string();
    (language == Language::Chinese).then(object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{error_page, login};

    #[test]
    fn each_error_code_has_a_headline() {
        // serde lists all variants when it rejects an unknown one.
        let rejection = serde_json::from_value::<ErrorCode>(json!("")).unwrap_err().to_string();
        let mut codes: Vec<_> = rejection.split('`').skip(3).step_by(2).collect();
        codes.sort_unstable();

        let headlines: Map<_, _> = serde_json::from_str(&headlines(Language::Chinese).unwrap()).unwrap();
        let mut known: Vec<_> = headlines.keys().collect();
        known.sort_unstable();
        assert_eq!(known, codes);
    }

    #[test]
    fn chinese_pages_show_the_headline_with_the_message_as_detail() {
        let error = ApiError::new(ErrorCode::NodeNotFound, "no <node>");
        let chinese = error_page(Language::Chinese, Some(&error));
        assert!(
            chinese.contains(r#">节点不存在。 <small lang="en">no &lt;node&gt;</small></p>"#),
            "{chinese}"
        );
        assert!(error_page(Language::English, Some(&error)).contains(r#""alert">no &lt;node&gt;</p>"#));

        assert!(login(Language::Chinese).contains("&quot;unauthenticated&quot;:&quot;令牌缺失或无效。"));
        assert!(!login(Language::English).contains("data-errors"));
    }
}

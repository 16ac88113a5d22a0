//! Translates the reasons that the leader and the gateways report. They are stored and logged in English.
//!
//! A reason is split into clauses, which are matched against `patterns`. What no pattern matches stays English, so nothing is
//! ever lost.

mod patterns;

use patterns::PATTERNS;

use crate::language::Language;

/// Gateways report any text, so the recursion needs a bound.
const DEPTH_MAX: usize = 16;

pub(crate) fn translate(language: Language, reason: &str) -> String {
    to_chinese(reason, if language == Language::Chinese { DEPTH_MAX } else { 0 })
}

fn to_chinese(reason: &str, depth: usize) -> String {
    let matched =
        || PATTERNS.iter().find_map(|(english, chinese)| Some((captures(english, reason)?, *chinese)));
    let Some((captures, chinese)) = (depth > 0).then(matched).flatten() else {
        return reason.to_owned();
    };

    // In one pass, because a captured text may itself contain `{1}`.
    let mut pieces = chinese.split('{');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for (index, rest) in pieces.filter_map(|piece| piece.split_once('}')) {
        let capture = index.parse().ok().and_then(|index: usize| captures.get(index));
        text += &to_chinese(capture.copied().unwrap_or_default(), depth - 1);
        text += rest;
    }
    text
}

/// Returns what each placeholder of a pattern matches. All but the last are as short as possible.
fn captures<'a>(pattern: &str, text: &'a str) -> Option<Vec<&'a str>> {
    let mut pieces = pattern.split('{').peekable();
    let mut rest = text.strip_prefix(pieces.next()?)?;

    let mut captures = Vec::new();
    while let Some(piece) = pieces.next() {
        let (kind, literal) = piece.split_once('}')?;
        let (capture, after) = match pieces.peek() {
            Some(_) => rest.split_once(literal)?,
            None => (rest.strip_suffix(literal)?, ""),
        };
        if kind == "#" && capture.parse::<u64>().is_err() {
            return None;
        }
        captures.push(capture);
        rest = after;
    }
    rest.is_empty().then_some(captures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_are_translated_with_their_numbers_and_paths() {
        for (english, chinese) in [
            (
                "GET /{1}: 9 of 9 returned 500; v1: 0 of 122 (v3 on 127.0.0.1:7003)",
                "GET /{1}：9/9 个请求返回 500；v1：0/122（v3 位于 127.0.0.1:7003）",
            ),
            (
                "v2: 84 of 85 requests succeeded; v1: 153 of 154; this step needs 7 more successful responses",
                "v2：84/85 个请求成功；v1：153/154；本阶段还需要 7 个成功响应",
            ),
            ("no node of (none) is online, for 60s in total", "(none) 没有在线节点，累计 60 秒"),
            (
                "web: no node of v2 passes its health checks ([::1]:80: TLS handshake failed: the node does not speak TLS; \
                 check the policy's protocol), for 20s in total",
                "web：v2 没有节点通过健康检查（[::1]:80：TLS 握手失败：节点未启用 TLS；请检查策略中的协议），累计 20 秒",
            ),
            (
                "web: web: all paths: 8 of 9 returned 301 or 302 or 307 or 308 (redirect); v1: 0 of 7 (v2 on a:1, b:2); if \
                 this is intended, start the rollout with `--allow redirects`; a gateway stopped it while it could not reach \
                 the registry",
                "web：web：所有路径：8/9 个请求返回 301 或 302 或 307 或 308（重定向）；v1：0/7（v2 位于 a:1, b:2）；\
                 如果这是预期的变化，请在发布时加上 `--allow redirects`；网关在无法连接注册中心期间停止了它",
            ),
            (
                "the check GET /a has not passed on v2: check GET /a: 3 of 3 got no response; v1: 0 of 3",
                "检查 GET /a 在 v2 上未通过：检查 GET /a：3/3 个请求没有响应；v1：0/3",
            ),
            (
                "ejected for 30s: 5 of 6 responses were 5xx, against 0 of 90 on other nodes",
                "摘除 30s：5/6 个响应为 5xx，其他节点为 0/90",
            ),
            ("no HTTP/2 response from /up: connection reset", "/up 没有 HTTP/2 响应：连接被重置"),
            (
                "no node of v4 is online, for 140s in total; last health problem: 127.0.0.1:80: 503 from /up",
                "v4 没有在线节点，累计 140 秒；最后一次健康异常：127.0.0.1:80：/up 返回 503",
            ),
            ("503 from /up", "/up 返回 503"),
            ("one of the reasons from a later release", "one of the reasons from a later release"),
        ] {
            assert_eq!(translate(Language::Chinese, english), chinese);
            assert_eq!(translate(Language::English, english), english);
        }
    }

    #[test]
    fn nesting_is_bounded() {
        let translated = translate(Language::Chinese, &"paused by ".repeat(25_000));
        assert_eq!(translated.matches("暂停").count(), DEPTH_MAX);
    }

    #[test]
    fn each_translation_keeps_all_values() {
        for (english, chinese) in PATTERNS {
            let count = english.matches('{').count();
            assert_eq!(chinese.matches('{').count(), count, "{english}");
            assert!((0..count).all(|index| chinese.contains(&format!("{{{index}}}"))), "{english}");
        }
    }
}

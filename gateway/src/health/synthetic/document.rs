//! Finds the title, scripts and stylesheets of an HTML page, and the errors that React has streamed into it.

use html5gum::{DefaultEmitter, HtmlString, StartTag, Token, Tokenizer};
use url::Url;

use crate::fault::AssetKind;

/// Further URLs of a page are ignored, and so are longer ones.
const ASSETS_MAX: usize = 64;
const URL_BYTES_MAX: usize = 2_048;
/// A page that begins otherwise may be in quirks mode.
const DOCTYPE: &[u8] = b"<!doctype html>";
const SCRIPT_TYPES: [&str; 4] = ["", "module", "text/javascript", "application/javascript"];
/// Prefixes of the digests by which frameworks signal a redirect, a missing page or client-side rendering.
const CONTROL_DIGESTS: [&str; 4] =
    ["NEXT_", "BAILOUT_TO_CLIENT_SIDE_RENDERING", "DYNAMIC_SERVER_USAGE", "REACT_ROUTER_"];

#[derive(Debug, Default)]
pub(super) struct Document {
    pub(super) title: Vec<u8>,
    /// The target of a `refresh`.
    pub(super) redirect: Option<Url>,
    pub(super) assets: Vec<(Url, AssetKind)>,
    is_standards_mode: bool,
    /// A Suspense boundary has failed on the server.
    pub(super) has_render_error: bool,
}

impl Document {
    pub(super) fn parse(html: &[u8], url: &Url) -> Self {
        let mut emitter = DefaultEmitter::default();
        emitter.naively_switch_states(true);

        let start = html.trim_ascii_start().get(..DOCTYPE.len()).unwrap_or_default();
        let mut document = Self { is_standards_mode: start.eq_ignore_ascii_case(DOCTYPE), ..Self::default() };
        let mut base = None;
        let mut open_templates = 0_usize;
        let mut open_tag = HtmlString::default();
        for Ok(token) in Tokenizer::new_with_emitter(html, emitter) {
            match token {
                Token::StartTag(tag) if tag.name == b"template" => {
                    open_templates += 1;
                    document.has_render_error |= attribute(&tag, "data-dgst").is_some_and(is_error_digest);
                }
                // Browsers load nothing inside a template.
                Token::StartTag(_) if open_templates > 0 => {}
                Token::StartTag(tag) if tag.name == b"base" => {
                    base = base.or_else(|| resolve(url, attribute(&tag, "href")?));
                }
                Token::StartTag(tag) => {
                    document.add(&tag, base.as_ref().unwrap_or(url));
                    open_tag = tag.name;
                }
                Token::EndTag(tag) if tag.name == b"template" => {
                    open_templates = open_templates.saturating_sub(1);
                }
                Token::EndTag(_) => open_tag.clear(),
                Token::String(text) if open_tag == b"title" && document.title.is_empty() => {
                    document.title = text.to_vec();
                }
                Token::String(script) if open_tag == b"script" => {
                    // After the fallback was sent, React calls `$RX("BOUNDARY","DIGEST")`.
                    let script = String::from_utf8_lossy(&script);
                    let mut digests = script
                        .split("$RX(\"")
                        .skip(1)
                        .filter_map(|call| call.split_once('"')?.1.strip_prefix(",\"")?.split('"').next());
                    document.has_render_error |= digests.any(is_error_digest);
                }
                _ => {}
            }
        }
        document
    }

    fn add(&mut self, tag: &StartTag<()>, base: &Url) {
        let has = |name| attribute(tag, name).is_some();
        let lowercase = |name| attribute(tag, name).unwrap_or_default().to_ascii_lowercase();
        let is = |relation| lowercase("rel").split_ascii_whitespace().any(|word| word == relation);
        let url = |name| resolve(base, attribute(tag, name)?);

        match tag.name.as_slice() {
            // `0;url=/login` redirects a page whose status was already sent. A later refresh may be a logout.
            b"meta" if lowercase("http-equiv") == "refresh" => {
                let content = attribute(tag, "content").and_then(|content| content.split_once('='));
                let is_prompt = |(delay, _): &(&str, &str)| {
                    matches!(delay.split([';', ',', ' ']).next(), Some("0" | "1"))
                };
                self.redirect = content
                    .filter(is_prompt)
                    .and_then(|(_, url)| resolve(base, url.trim_matches(['\'', '"'])));
            }
            b"script" if !has("nomodule") && SCRIPT_TYPES.contains(&&*lowercase("type")) => {
                let kind = if lowercase("type") == "module" { AssetKind::Module } else { AssetKind::Script };
                self.add_asset(url("src"), kind);
            }
            b"link" if !has("disabled") => {
                let kind = match &*lowercase("as") {
                    _ if is("stylesheet") && self.is_standards_mode => AssetKind::StandardsModeStyle,
                    _ if is("stylesheet") => AssetKind::Style,
                    "" | "script" if is("modulepreload") => AssetKind::Module,
                    "script" if is("preload") => AssetKind::Script,
                    "style" if is("preload") => AssetKind::Style,
                    _ => return,
                };
                self.add_asset(url("href"), kind);
            }
            _ => {}
        }
    }

    fn add_asset(&mut self, url: Option<Url>, kind: AssetKind) {
        let Some(url) = url else { return };
        if let Some((_, known)) = self.assets.iter_mut().find(|(known, _)| *known == url) {
            *known = kind.max(*known);
        } else if self.assets.len() < ASSETS_MAX {
            self.assets.push((url, kind));
        }
    }
}

fn attribute<'a>(tag: &'a StartTag<()>, name: &str) -> Option<&'a str> {
    str::from_utf8(tag.attributes.get(name.as_bytes())?).ok().map(str::trim)
}

fn resolve(base: &Url, reference: &str) -> Option<Url> {
    let reference = reference.split('#').next().filter(|rest| (1..=URL_BYTES_MAX).contains(&rest.len()))?;
    base.join(reference).ok()
}

fn is_error_digest(digest: &str) -> bool {
    !digest.is_empty() && !CONTROL_DIGESTS.iter().any(|prefix| digest.starts_with(prefix))
}

/// Returns the first URLs that a page has in quotes, whether in HTML, JSON or a script.
pub(super) fn quoted_urls(body: &[u8], base: &Url) -> impl Iterator<Item = Url> {
    const COUNT_MAX: usize = 128;

    let strings = body.split(|byte| matches!(byte, b'"' | b'\''));
    let urls =
        strings.filter(|text| (text.starts_with(b"/") || text.starts_with(b"http")) && !text.contains(&b'>'));
    urls.take(COUNT_MAX).filter_map(|text| base.join(str::from_utf8(text).ok()?).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(html: &str) -> Document {
        Document::parse(html.as_bytes(), &"http://shop.test/a/b".parse().unwrap())
    }

    fn targets(urls: &[Url]) -> Vec<&str> {
        urls.iter().map(|url| &url[url::Position::BeforePath..]).collect()
    }

    #[test]
    fn only_what_a_browser_would_load_is_found() {
        let document = parse(
            r#"<script src=early.js></script><base href="/app/"><base href="/ignored/">
            <LINK REL="Stylesheet" HREF="a.css?x=1&amp;y=2"><link rel=modulepreload href=m.js><link rel=icon href=no>
            <link rel=preload as=script href=p.js><link rel=preload as=font href=no><link rel=stylesheet href="">
            <script type=module src=m.js></script><script nomodule src=no></script><script type=text/plain src=no></script>
            <script>"<a href=no>"</script><!-- <a href=no> --><noscript><link rel=stylesheet href=no></noscript>
            <template><script src=no></script></template><a href=no><meta http-equiv=refresh content="1;url=/login">"#,
        );
        let assets: Vec<_> = document.assets.into_iter().map(|(url, _)| url).collect();
        assert_eq!(targets(&assets), ["/a/early.js", "/app/a.css?x=1&y=2", "/app/m.js", "/app/p.js"]);
        assert_eq!(targets(document.redirect.as_slice()), ["/login"]);
        assert_eq!(parse("<meta http-equiv=refresh content='600;url=/logout'>").redirect, None);
    }

    #[test]
    fn only_the_digest_of_an_error_is_a_render_error() {
        for (digest, is_error) in [
            ("875195463", true),
            ("", false),
            ("NEXT_REDIRECT;replace;/login;307;", false),
            ("NEXT_HTTP_ERROR_FALLBACK;404", false),
            ("BAILOUT_TO_CLIENT_SIDE_RENDERING", false),
        ] {
            assert_eq!(parse(&format!("<template data-dgst='{digest}'>")).has_render_error, is_error);
            assert_eq!(
                parse(&format!(r#"<script>$RX("B:0","{digest}")</script>"#)).has_render_error,
                is_error
            );
        }
        assert!(
            !parse(r#"<script>$RX("B:0");f("a","b")</script><code>$RX("B:0","1")</code>"#).has_render_error
        );
    }
}

//! The token that `kenger gateway` and `kenger run` send to the registry.

use kenger_types::parse;

use super::reader::{Reader, non_empty};

/// Reads `token` and `token_file`, with the variables `variable` and `variable_FILE`. The source with the
/// higher precedence wins; within one source, `token` does.
pub(super) fn read(r: &mut Reader, variable: &str, help: &'static str) -> Option<String> {
    let token = r
        .setting("token")
        .variable(variable)
        .help(help)
        .secret()
        .optional("TOKEN", |text| Ok(parse::token(text)?.to_owned()));
    let file = r
        .setting("token_file")
        .variable(&format!("{variable}_FILE"))
        .help("File that contains the token, read at startup")
        .optional("FILE", non_empty);

    if r.source("token_file") <= r.source("token") {
        return token;
    }
    parse::token_file(file?).map_err(|error| r.wrong("token_file", &error.0)).ok()
}

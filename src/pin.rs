//! `kenger pin`: prints the pin of the cluster's newest CA from a member's data directory.

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use kenger_cluster::PIN_FILE;
use kenger_deploy::process::exit;
use kenger_types::trust;

use crate::settings::{Arguments, Member};

pub(crate) fn run(arguments: &Arguments<Member>) -> ExitCode {
    // Whoever asks for the pin may lack the member's tokens and secrets, so no other setting is checked.
    let data_dir = match arguments.load_one("data_dir") {
        Ok(Some(data_dir)) => data_dir,
        Ok(None) => return fail(exit::USAGE, "name the member's data directory with --data-dir or --config"),
        Err(mistakes) => return fail(exit::USAGE, &mistakes.to_string()),
    };

    let file = Path::new(&data_dir).join(PIN_FILE);
    if matches!(file.try_exists(), Ok(false)) {
        let advice = "a member writes it when its cluster has started";
        return fail(exit::IO, &format!("{} does not exist; {advice}", file.display()));
    }

    let printed = trust::pin_file(&file)
        .map_err(io::Error::other)
        .and_then(|pins| pins.first().map_or(Ok(()), |newest| writeln!(io::stdout(), "{newest}")));
    printed.map_or_else(|error| fail(exit::IO, &error.to_string()), |()| exit::OK.into())
}

fn fail(code: u8, message: &str) -> ExitCode {
    let _ = writeln!(io::stderr(), "kenger pin: {message}");
    code.into()
}

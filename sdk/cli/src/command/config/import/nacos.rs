//! Reads the export of a Nacos console: a zip file with one `GROUP/DATA_ID` for each configuration.

use std::collections::BTreeMap;
use std::io::Read;

use flate2::bufread::DeflateDecoder;
use kenger_types::api::ConfigPut;
use kenger_types::config::{ConfigValue, ValueType};
use kenger_types::parse;
use rawzip::{CompressionMethod, ZipArchive};
use saphyr_parser::{Event, Parser};

use super::{FILE_MAX_BYTES, Parsed};

/// Lists the configurations with their types. Only the newer export format has it.
const METADATA: &str = ".metadata.yml";
/// The older format's list of application names, and what macOS and Windows add to an archive.
const IGNORED: [&str; 5] = [".meta.yml", "__MACOSX", ".DS_Store", "Thumbs.db", "desktop.ini"];

pub(super) fn parse(bytes: &[u8], namespace: &str) -> Parsed<Vec<ConfigPut>> {
    if namespace.is_empty() || namespace.contains('/') {
        return Err(format!("--nacos-namespace {namespace:?} is empty or contains a slash").into());
    }
    let files = unzip(bytes).map_err(|error| format!("cannot read the zip file: {error}"))?;

    // An export that was unpacked and packed again may be inside a folder.
    let metadata = files.iter().find(|(name, _)| name.rsplit('/').next() == Some(METADATA));
    let root = metadata.and_then(|(name, _)| name.strip_suffix(METADATA)).or_else(|| outer_folder(&files));
    let root = root.unwrap_or_default();
    let types = metadata.map(|(_, yaml)| types(yaml).map_err(|error| format!("{METADATA}: {error}")));
    let mut types = types.transpose()?.unwrap_or_default();

    let mut entries = Vec::new();
    for (name, content) in &files {
        let name = name.strip_prefix(root).unwrap_or(name);
        if name != METADATA {
            let listed = types.remove(name).flatten();
            let format = listed.as_deref().unwrap_or_else(|| type_by_extension(name));
            entries
                .push(entry(namespace, name, format, content).map_err(|error| format!("{name:?}: {error}"))?);
        }
    }
    match types.keys().next() {
        Some(name) => Err(format!("{METADATA} lists {name:?}, which is missing").into()),
        None => Ok(entries),
    }
}

/// Returns the path before `GROUP/DATA_ID`, if all files share it.
fn outer_folder(files: &[(String, Vec<u8>)]) -> Option<&str> {
    let (first, _) = files.first()?;
    let folder = &first[..=first.rmatch_indices('/').nth(1)?.0];
    files.iter().all(|(name, _)| name.starts_with(folder)).then_some(folder)
}

/// Key and description are those of the members' Nacos adapter.
fn entry(namespace: &str, name: &str, format: &str, content: &[u8]) -> Parsed<ConfigPut> {
    let is_invalid =
        |part: &str| ["", ".", ".."].contains(&part) || part.contains(char::REPLACEMENT_CHARACTER);
    if name.split('/').count() != 2 || name.split('/').any(is_invalid) {
        return Err("the name must be UTF-8, and have the form GROUP/DATA_ID".into());
    }
    let text = str::from_utf8(content).map_err(|error| format!("the content must be UTF-8: {error}"))?;
    Ok(ConfigPut {
        key: format!("nacos/{namespace}/{name}").parse()?,
        value: ConfigValue::new(ValueType::Str, &text.into())?,
        description: Some(format!("Nacos type: {format}").parse()?),
        secret: None,
        if_revision: None,
    })
}

fn type_by_extension(name: &str) -> &'static str {
    match name.rsplit('.').next().unwrap_or_default().to_ascii_lowercase().as_str() {
        "yml" => "yaml",
        "htm" => "html",
        other => ["yaml", "properties", "json", "xml", "html", "toml"]
            .into_iter()
            .find(|it| *it == other)
            .unwrap_or("text"),
    }
}

/// Returns names and contents, whose checksums are verified.
fn unzip(bytes: &[u8]) -> Parsed<Vec<(String, Vec<u8>)>> {
    let archive = ZipArchive::from_slice(bytes)?;
    let mut files = Vec::new();
    let mut total_bytes = 0;
    for header in archive.entries() {
        let header = header?;
        // Windows writes the name of an outer folder in its local code page.
        let name = String::from_utf8_lossy(header.file_path().as_ref()).replace('\\', "/");
        if name.ends_with('/') || name.split('/').any(|part| IGNORED.contains(&part)) {
            continue;
        }

        let file = archive.get_entry(header.wayfinder())?;
        let unpacked: Box<dyn Read> = match header.compression_method() {
            CompressionMethod::STORE => Box::new(file.data()),
            CompressionMethod::DEFLATE => Box::new(DeflateDecoder::new(file.data())),
            _ => return Err(format!("{name:?} is encrypted, or not compressed with Deflate").into()),
        };
        let content = parse::read_bytes_up_to(file.verifying_reader(unpacked), FILE_MAX_BYTES)
            .map_err(|error| format!("{name:?}: {error}"))?;
        total_bytes += content.len().max(file.data().len()) as u64;
        if total_bytes > FILE_MAX_BYTES {
            return Err(format!("it unpacks to more than {FILE_MAX_BYTES} bytes").into());
        }
        files.push((name, content));
    }
    Ok(files)
}

/// Reads `metadata: [{group, dataId, type, …}]` into the types by file name.
fn types(yaml: &[u8]) -> Parsed<BTreeMap<String, Option<String>>> {
    const ITEM_DEPTH: usize = 3;

    let yaml = parse::decode(yaml)?;
    let mut types = BTreeMap::new();
    let mut scalars = Vec::new();
    let mut depth = 0;
    for event in Parser::new_from_str(&yaml) {
        let (event, span) = event?;
        let malformed = || {
            format!("line {}: expected `metadata`, with a list of group, dataId and type", span.start.line())
        };
        match (event, depth) {
            (Event::MappingStart(..), 0 | 2) | (Event::SequenceStart(..), 1) => depth += 1,
            (Event::Scalar(text, ..), 1) if text == "metadata" => {}
            (Event::Scalar(text, ..), ITEM_DEPTH) => scalars.push(text.into_owned()),
            (Event::MappingEnd, ITEM_DEPTH) => {
                let field = |name: &str| scalars.chunks(2).find(|pair| pair[0] == name)?.get(1);
                let (group, data_id) = field("group").zip(field("dataId")).ok_or_else(malformed)?;
                let format = field("type").filter(|format| !["", "~", "null"].contains(&format.as_str()));
                types.insert(format!("{group}/{data_id}"), format.cloned());
                scalars.clear();
                depth -= 1;
            }
            (Event::MappingEnd | Event::SequenceEnd, _) => depth -= 1,
            (Event::StreamStart | Event::StreamEnd | Event::DocumentStart(_) | Event::DocumentEnd, _) => {}
            _ => return Err(malformed().into()),
        }
    }
    Ok(types)
}

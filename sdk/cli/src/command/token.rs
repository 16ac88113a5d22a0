//! The command `token`.

use std::collections::BTreeSet;

use kenger_sdk::{Client, Consistency};
use kenger_types::token::{Rights, Role, TokenCreate, TokenInfo, TokenName};

use super::{consistency, remark_staleness};
use crate::args::{TokenCommand, TokenCreateArgs};
use crate::error::CommandError;
use crate::output::{Output, Table};

pub(super) async fn run(client: &Client, command: TokenCommand, output: Output) -> Result<(), CommandError> {
    match command {
        TokenCommand::Create(args) => create(client, args, output).await,
        TokenCommand::List { stale } => {
            let answer = client.tokens(consistency(stale.stale)).await?;
            remark_staleness(&answer, stale.stale, output);
            output.answer(&answer.data, || table(&answer.data, output.is_wide()))
        }
        TokenCommand::Revoke { name } => {
            let token = client.revoke_token(&name).await?;
            output.done(&token, || format!("token {name} revoked"))
        }
    }
}

async fn create(client: &Client, args: TokenCreateArgs, output: Output) -> Result<(), CommandError> {
    let mut request = match args.role {
        Some(role) => TokenCreate::new(args.name.clone(), rights(role, &args)),
        None => copy(client, args.name, &args.like.unwrap_or_default()).await?,
    };
    request.ttl_seconds = args.ttl.or(request.ttl_seconds);
    let created = client.create_token(&request).await?;

    let end = created.info.expires_at.map_or_else(|| "revoked".to_owned(), |at| at.to_string());
    output.remark(&format!(
        "token {} is valid until {end}; save it now, it cannot be shown again",
        request.name
    ));
    if request.rights.role == Role::Gateway && !request.rights.keys {
        output.remark("a gateway with --https needs a token that was created with --keys");
    }
    output.value(&created, created.token.clone())
}

fn rights(role: Role, args: &TokenCreateArgs) -> Rights {
    let mut rights = Rights::new(role);
    rights.namespaces.extend(args.ns.concat());
    rights.read_namespaces.extend(args.read_ns.concat());
    rights.read_all_namespaces = args.read_all_ns;
    rights.read_config.extend(args.read_config.concat());
    rights.write_config.extend(args.write_config.concat());
    rights.keys = args.keys;
    rights
}

/// Returns the request for a token with the rights and the whole lifetime of `model`.
async fn copy(client: &Client, name: TokenName, model: &str) -> Result<TokenCreate, CommandError> {
    let tokens = client.tokens(Consistency::Linearizable).await?.data;
    let mut named = tokens.iter().filter(|token| token.name == model);
    let Some(token) = named.next() else {
        // The user may have given the token itself.
        let message =
            "--like needs the name of a token, and none has this one; `kengerctl token list` shows all";
        return Err(CommandError::NotFound(message.to_owned()));
    };
    if named.any(|other| other.rights != token.rights) {
        return Err(CommandError::Conflict(format!(
            "several tokens have the name {model:?}; give --role instead"
        )));
    }

    // The settings allow grants that this role includes anyway.
    let rights =
        if token.rights.is_cluster_admin() { Rights::new(Role::Admin) } else { token.rights.clone() };
    let mut request = TokenCreate::new(name, rights);
    if let Some((start, end)) = token.created_at.zip(token.expires_at) {
        let seconds = end.unix_ms().saturating_sub(start.unix_ms()) / 1_000;
        request.ttl_seconds = Some(u32::try_from(seconds).unwrap_or(u32::MAX));
    }
    Ok(request)
}

fn table(tokens: &[TokenInfo], wide: bool) -> String {
    let mut titles = vec![
        "NAME",
        "SOURCE",
        "STATUS",
        "ROLE",
        "NAMESPACES",
        "READ-NS",
        "READ-CONFIG",
        "WRITE-CONFIG",
        "EXPIRES",
    ];
    if wide {
        titles.extend(["CREATED", "CREATED-BY", "REVOKED"]);
    }

    let mut table = Table::new(&titles);
    for token in tokens {
        let rights = &token.rights;
        table.row([
            token.name.clone(),
            token.source.to_string(),
            token.status.to_string(),
            role_cell(rights),
            list_cell(&rights.namespaces, rights.namespaces.is_empty()),
            list_cell(&rights.read_namespaces, rights.read_all_namespaces),
            list_cell(&rights.read_config, rights.is_cluster_admin()),
            list_cell(&rights.write_config, rights.is_cluster_admin()),
            optional_cell(token.expires_at),
            optional_cell(token.created_at),
            optional_cell(token.created_by.as_ref()),
            optional_cell(token.revoked_at),
        ]);
    }
    table.render()
}

fn role_cell(rights: &Rights) -> String {
    if !rights.invites.is_empty() {
        return format!("invites:{}", list_cell(&rights.invites, false));
    }
    format!("{}{}", rights.role, if rights.keys { "+keys" } else { "" })
}

fn list_cell(items: &BTreeSet<impl ToString>, is_all: bool) -> String {
    if is_all { "*".to_owned() } else { items.iter().map(ToString::to_string).collect::<Vec<_>>().join(",") }
}

fn optional_cell(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

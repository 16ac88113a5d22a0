//! Runs sequences of edits and commands, and compares the resulting variables.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};

use clap::Parser;
use sha2::{Digest, Sha256};

use super::*;
use crate::units::env_files::EnvFiles;
use crate::units::tests::TestTree;

#[derive(Parser)]
struct Flags {
    #[arg(short)]
    env: Vec<String>,
    #[command(flatten)]
    variables: VariableFlags,
}

/// Each step is `deploy FLAGS`, `set FLAGS`, `rm FILE`, or `FILE: LINES` with spaces between the lines.
fn run(tree: &TestTree, definition: &mut Definition, steps: &str) -> Result<String> {
    for step in steps.split("; ") {
        let words = Vec::from_iter(step.split(' ').map(|word| tree.expand(word)));
        let scope = match words[0].as_str() {
            "deploy" => Scope::Deployment,
            "set" => Scope::Set,
            "rm" => {
                fs::remove_file(tree.path(&words[1])).unwrap();
                continue;
            }
            file => {
                tree.add(&format!("{file} {}", words[1..].join("\n")));
                continue;
            }
        };
        let Flags { env, variables } = Flags::parse_from(words);
        variables.apply(&env, &[], scope, definition)?;
    }
    Ok(Vec::from_iter(definition.variables.iter().map(|it| format!("{}={}", it.name, it.value))).join(" "))
}

fn after(steps: &str) -> String {
    run(&TestTree::new(&[]), &mut Definition::example("/srv".as_ref()), steps).unwrap()
}

#[test]
fn a_new_version_applies_the_lines_that_have_changed() {
    for (steps, expected) in [
        ("a: KEY=2 NEW=1", "KEY=2 NEW=1"),
        ("set -e KEY=own -e OTHER=1; a: KEY=2 DEBUG=1", "DEBUG=1 KEY=2 OTHER=1"),
        ("set -e KEY=own; a: KEY=1 DEBUG=0", "DEBUG=0 KEY=own"),
        ("set -e DEBUG=own; a: KEY=1", "DEBUG=own KEY=1"),
        ("a: KEY=1; set -e DEBUG=own", "DEBUG=own KEY=1"),
        ("set --unset DEBUG; a: KEY=2 DEBUG=1", "KEY=2"),
        ("set --unset DEBUG; a: KEY=1 DEBUG=2", "DEBUG=2 KEY=1"),
        ("set -e KEY=own; a: #note DEBUG='1' KEY=\"1\"", "DEBUG=1 KEY=own"),
        ("a: KEY=2 DEBUG=1; deploy -e KEY=own", "DEBUG=1 KEY=own"),
        ("a: KEY=2; set -e OTHER=1", "KEY=2 OTHER=1"),
        ("b: KEY=b; set --env-file @/b", "DEBUG=1 KEY=b"),
        ("b: KEY=b; set --env-file @/b; rm b; a: KEY=2", "KEY=2"),
    ] {
        for last in ["deploy", "deploy --env-file @/./a", "deploy; deploy"] {
            let steps = format!("a: KEY=1 DEBUG=1; deploy --env-file @/a; {steps}; {last}");
            assert_eq!(after(&steps), expected, "{steps}");
        }
    }
}

#[test]
fn a_file_that_is_gone_changes_nothing() {
    let steps = "a: KEY=1 DEBUG=1; deploy --env-file @/a; rm a; deploy";
    assert_eq!(after(steps), "DEBUG=1 KEY=1");
    assert_eq!(after(&format!("{steps}; a: KEY=2; deploy")), "KEY=2");
}

#[test]
fn a_descriptor_is_the_same_file_for_each_deployment_that_names_it() {
    for (steps, expected) in [
        ("a: KEY=2; deploy --env-file FD", "KEY=2"),
        ("set -e KEY=own; a: KEY=1; deploy --env-file FD", "KEY=own"),
        ("deploy --unset KEY --unset DEBUG; a: #none; deploy --env-file FD", ""),
        ("a: KEY=2; deploy", "DEBUG=1 KEY=1"),
        ("a: OTHER=1; set --env-file FD", "DEBUG=1 KEY=1 OTHER=1"),
        ("a: OTHER=1; set --env-file FD; a: KEY=2; deploy --env-file FD", "KEY=2 OTHER=1"),
    ] {
        let steps = format!("a: KEY=1 DEBUG=1; deploy --env-file FD; {steps}");
        assert_eq!(after(&steps.replace("FD", "/proc/self/root@/a")), expected, "{steps}");
    }
}

#[test]
fn neither_an_omitted_nor_an_empty_descriptor_removes_variables() {
    let tree = TestTree::new(&[]);
    let mut definition = Definition::example("/srv".as_ref());
    let mut run = |steps: &str| run(&tree, &mut definition, &steps.replace("FD", "/proc/self/root@"));
    run("a: MODE=1; b: KEY=1; deploy --env-file FD/a --env-file FD/b").unwrap();
    assert_eq!(run("a: KEY=2; deploy --env-file FD/a").unwrap(), "KEY=2 MODE=1");
    assert!(matches!(run("a: #none; deploy --env-file FD/a"), Err(CommandError::Usage(_))));
}

#[test]
fn a_deleted_line_leaves_the_value_of_a_source_that_is_not_read() {
    for (steps, expected) in [
        ("deploy --env-file @/a --env-file FD/b; a: MODE=1; deploy", "KEY=b MODE=1"),
        ("deploy --env-file @/a --env-file @/b; a: MODE=1; rm b; deploy", "KEY=b MODE=1"),
        ("deploy --env-file FD/b --env-file @/a; a: MODE=1; deploy", "MODE=1"),
        ("deploy --env-file FD/b --env-file @/a; a: #none; deploy; deploy --env-file FD/b", "KEY=b"),
        ("deploy --env-file @/a --env-file FD/b; deploy", "KEY=b"),
        ("deploy --env-file @/a --env-file FD/b; a: KEY=2; deploy", "KEY=b"),
    ] {
        let steps = format!("a: KEY=a; b: KEY=b; {steps}");
        assert_eq!(after(&steps.replace("FD", "/proc/self/root@")), expected, "{steps}");
    }
}

#[test]
fn a_later_file_overrides_an_earlier_one() {
    for (steps, expected) in [
        ("a: KEY=2; deploy", "KEY=b"),
        ("b: OTHER=1; deploy", "KEY=a OTHER=1"),
        ("a: OTHER=1; deploy", "KEY=b OTHER=1"),
        ("deploy --env-file @/b --env-file @/a", "KEY=a"),
        ("c: KEY=c; deploy --env-file @/c --env-file @/b", "KEY=b"),
    ] {
        let steps = format!("a: KEY=a; b: KEY=b; deploy --env-file @/a --env-file @/b; {steps}");
        assert_eq!(after(&steps), expected, "{steps}");
    }
}

#[test]
fn a_reference_follows_the_line_that_it_names() {
    for (steps, expected) in [
        ("a: KEY=2 URL=db:$KEY PATH=$PATH:bin; deploy", "KEY=2 PATH=:bin URL=db:2"),
        ("set -e URL=own; a: KEY=2 URL=db:$KEY; deploy", "KEY=2 URL=own"),
        ("set -e KEY=own; a: KEY=1 URL=sql:$KEY; deploy", "KEY=own URL=sql:own"),
        ("a: URL=db:$KEY; deploy", "URL=db:1"),
    ] {
        let steps =
            format!("a: KEY=1 URL=db:$KEY PATH=$PATH:bin; deploy --env-file @/a --expand-env; {steps}");
        assert_eq!(after(&steps), expected, "{steps}");
    }
}

#[test]
fn a_file_is_read_as_an_import_reads_it() {
    let first = r#"a: APP=shop FROM="${APP}" PASSWORD="a\$B"; deploy --env-file @/a"#;
    assert_eq!(after(first), "APP=shop FROM=shop PASSWORD=a$B");
    assert_eq!(after(&format!("{first} --expand-env")), "APP=shop FROM=shop PASSWORD=a$B");
    assert_eq!(after(&format!(r#"{first}; a: APP=blog FROM="${{APP}}"; deploy"#)), "APP=blog FROM=blog");

    let steps = "a: A=1 DB=$STATE_DIRECTORY/db; deploy --env-file @/a";
    let error = run(&TestTree::new(&[]), &mut Definition::example("/srv".as_ref()), steps).unwrap_err();
    let error = error.describe().0;
    assert!(
        error.contains("/a, line 2: DB has a reference") && error.ends_with("add --expand-env"),
        "{error}"
    );
}

#[test]
fn a_line_that_release_0_13_has_deployed_keeps_its_value_until_it_is_edited() {
    let deployed = [("A", "1"), ("KEY", "${A}"), ("OTHER", "${MISSING}"), ("PASSWORD", r"a\$b")];
    let digests =
        BTreeMap::from(deployed.map(|(name, value)| (name, format!("{:x}", Sha256::digest(value)))));
    let stored = serde_json::json!([
        {"path": "@/a", "is_expanded": false, "digests": digests, "supplied": deployed.map(|(name, _)| name)},
    ]);
    let same = r#"OTHER=${MISSING} PASSWORD="a\$b""#;
    for (steps, key) in [
        ("deploy; deploy --env-file @/a".to_owned(), "${A}"),
        ("set --env-file @/a; deploy".to_owned(), "${A}"),
        (format!("a: A=1 KEY=x${{A}} {same}; deploy"), "x1"),
        (format!("a: A=1 KEY=x {same}; deploy; a: A=1 KEY=${{A}} {same}; deploy"), "1"),
    ] {
        let tree = TestTree::new(&[&format!("a: A=1\nKEY=${{A}}\n{}", same.replace(' ', "\n"))]);
        let mut definition = Definition::example("/srv".as_ref());
        definition.variables =
            deployed.map(|(name, value)| Variable::new(name, value.to_owned()).unwrap()).into();
        definition.invocation.env_files =
            EnvFiles::of_earlier_release(serde_json::from_str(&tree.expand(&stored.to_string())).unwrap());

        let expected = format!(r"A=1 KEY={key} OTHER=${{MISSING}} PASSWORD=a\$b");
        assert_eq!(run(&tree, &mut definition, &steps).unwrap(), expected, "{steps}");
    }
}

#[test]
fn app_set_reads_only_the_file_that_it_names() {
    let edited = "a: KEY=1 DEBUG=1 MODE=1; deploy --env-file @/a; set -e MODE=own; a: KEY=2 MODE=1";
    assert_eq!(after(&format!("{edited}; set -e OTHER=1")), "DEBUG=1 KEY=1 MODE=own OTHER=1");
    assert_eq!(after(&format!("{edited}; set --env-file @/a")), "KEY=2 MODE=1");
}

#[test]
fn app_set_reads_a_file_once() {
    let steps = "scratch: KEY=shop; set --env-file @/scratch; scratch: PASSWORD=blog; deploy";
    assert_eq!(after(steps), "KEY=shop");
    assert_eq!(after(&format!("a: KEY=1 MODE=1; deploy --env-file @/a; {steps}")), "KEY=shop MODE=1");
}

#[test]
fn app_set_brings_a_remembered_file_up_to_date() {
    let edited = "a: KEY=1 MODE=1; deploy --env-file @/a; a: KEY=2 MODE=1; set --env-file @/a";
    assert_eq!(after(&format!("{edited}; a: KEY=1; deploy")), "KEY=1");
}

#[test]
fn only_the_files_of_the_last_deployment_are_remembered() {
    for (steps, expected) in [
        ("staging: KEY=2 NEW=1; deploy", "KEY=prod MODE=1"),
        ("prod: MODE=1; deploy", "MODE=1"),
        ("rm prod; deploy", "KEY=prod MODE=1"),
    ] {
        let steps = format!(
            "staging: KEY=staging MODE=1; prod: KEY=prod MODE=1; deploy --env-file @/staging; deploy --env-file @/prod; {steps}"
        );
        assert_eq!(after(&steps), expected, "{steps}");
    }
}

#[test]
fn a_line_that_moves_to_another_source_has_not_changed() {
    for source in ["@/b", "/proc/self/root@/b"] {
        let moved =
            format!("a: KEY=1; b: KEY=1; deploy --env-file @/a; set -e KEY=own; deploy --env-file {source}");
        assert_eq!(after(&moved), "KEY=own");
        assert_eq!(after(&format!("{moved}; b: KEY=2; deploy --env-file {source}")), "KEY=2");
    }
}

#[test]
fn omitting_a_file_never_drops_its_variables_unasked() {
    let outcome = |steps: &str| {
        let tree = TestTree::new(&[]);
        let steps = format!("a: KEY=1 MODE=1; b: KEY=2; deploy --env-file @/a; {steps}");
        let result = run(&tree, &mut Definition::example("/srv".as_ref()), &steps);
        result.unwrap_or_else(|error| error.describe().0.replace(&tree.expand("@"), "@"))
    };

    assert!(
        outcome("deploy --env-file @/b").ends_with("add --env-file @/a; to remove them, add --unset MODE")
    );
    for (steps, expected) in [
        ("deploy --env-file @/a --env-file @/b", "KEY=2 MODE=1"),
        ("deploy --env-file @/b --unset MODE; deploy", "KEY=2"),
        ("deploy --env-file @/b -e MODE=own; deploy", "KEY=2 MODE=own"),
        ("set -e MODE=own; deploy --env-file @/b", "KEY=2 MODE=own"),
        ("rm a; deploy --env-file @/b; a: MODE=other; deploy", "KEY=2 MODE=1"),
    ] {
        assert_eq!(outcome(steps), expected, "{steps}");
    }
}

#[test]
fn an_empty_pipe_does_not_uncover_the_value_of_a_file() {
    let deploy = "deploy --env-file @/a --env-file /proc/self/root@/b";
    let steps = format!("a: KEY=example; b: KEY=secret; {deploy}; b: #none; {deploy}");
    let result = run(&TestTree::new(&[]), &mut Definition::example("/srv".as_ref()), &steps);
    assert!(result.unwrap_err().describe().0.contains("is empty"));
}

#[test]
fn of_several_files_of_release_0_13_only_the_named_ones_are_read() {
    // The SHA-256 of `1`.
    let digest = "6b86b273ff34fce19d6b804eff5a3f5747ada4eaa22f1d49c01e52ddb7875b4b";
    let stored = serde_json::json!([
        {"path": "@/a", "is_expanded": false, "digests": {"KEY": digest, "MODE": digest}, "supplied": ["MODE"]},
        {"path": "@/scratch", "is_expanded": false, "digests": {"KEY": "other"}, "supplied": ["KEY"]},
    ]);
    for (steps, expected) in [
        ("a: KEY=2; deploy; deploy", "KEY=shop MODE=1"),
        ("deploy --env-file @/a; deploy", "KEY=shop MODE=1"),
        ("deploy; deploy --env-file @/a", "KEY=shop MODE=1"),
        ("a: KEY=2; deploy --env-file @/a", "KEY=2"),
        ("set -e MODE=own; a: KEY=1; deploy --env-file @/a", "KEY=shop MODE=own"),
    ] {
        let tree = TestTree::new(&["a: KEY=1\nMODE=1", "scratch: PASSWORD=blog"]);
        let mut definition = Definition::example("/srv".as_ref());
        definition.variables = ["KEY=shop", "MODE=1"].map(|flag| Variable::from_flag(flag).unwrap()).into();
        let mut files =
            EnvFiles::of_earlier_release(serde_json::from_str(&tree.expand(&stored.to_string())).unwrap());
        definition.invocation.env_files = files.clone();

        assert_eq!(run(&tree, &mut definition, steps).unwrap(), expected, "{steps}");
        let reading = files.read_for_deployment(&[], false, &definition.directory).unwrap();
        assert!(reading.warnings[0].contains("reads only those that a deployment names"));
    }
}

#[test]
fn an_invalid_file_stops_only_a_deployment() {
    let tree = TestTree::new(&[]);
    let mut definition = Definition::example("/srv".as_ref());
    run(&tree, &mut definition, "a: KEY=1; deploy --env-file @/a; a: KEY='secret; set -e A=1").unwrap();
    assert!(unapplied_edits(&definition).unwrap().contains("/a, line 1"));
    assert!(matches!(run(&tree, &mut definition, "deploy"), Err(CommandError::Usage(_))));
}

#[test]
fn only_an_edit_that_would_have_an_effect_gets_a_warning() {
    let tree = TestTree::new(&[]);
    let mut definition = Definition::example("/srv".as_ref());
    run(&tree, &mut definition, "a: KEY=1 DEBUG=1; deploy --env-file @/a; a: KEY=secret").unwrap();
    assert!(unapplied_edits(&definition).unwrap().ends_with("deployment drops DEBUG and changes KEY"));

    run(&tree, &mut definition, "set -e KEY=secret --unset DEBUG").unwrap();
    assert_eq!(unapplied_edits(&definition), None);
}

#[test]
fn a_line_that_release_0_12_has_left_in_effect_is_deleted() {
    let tree = TestTree::new(&["a"]);
    let mut definition = Definition::example("/srv".as_ref());
    definition.variables = vec![Variable::from_flag("DEBUG=1").unwrap()];
    let stored = r#"[{"path": "@/a", "is_expanded": false, "digests": {}, "supplied": ["DEBUG"]}]"#;
    definition.invocation.env_files =
        EnvFiles::of_earlier_release(serde_json::from_str(&tree.expand(stored)).unwrap());
    assert_eq!(run(&tree, &mut definition, "deploy").unwrap(), "");
}

#[test]
fn another_users_file_in_a_public_directory_is_read_only_on_request() {
    if !nix::unistd::geteuid().is_root() {
        return kenger_testkit::skip(
            "another_users_file_in_a_public_directory",
            "changing the owner of a file needs root",
        );
    }
    for (mode, flags, expected) in
        [(0o1777, "", "KEY=1"), (0o1777, " --env-file @/d/a", "KEY=2"), (0o755, "", "KEY=2")]
    {
        let tree = TestTree::new(&[]);
        let mut definition = Definition::example("/srv".as_ref());
        run(&tree, &mut definition, "d/a: KEY=1; deploy --env-file @/d/a; d/a: KEY=2").unwrap();
        fs::set_permissions(tree.path("d"), fs::Permissions::from_mode(mode)).unwrap();
        chown(tree.path("d/a"), Some(65_534), None).unwrap();
        assert_eq!(run(&tree, &mut definition, &format!("deploy{flags}")).unwrap(), expected);
    }
}

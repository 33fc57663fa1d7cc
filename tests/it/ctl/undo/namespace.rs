//! `--kubernetes-namespace`, on keys that are laid out as the API server does it.

use super::older::run_printed;
use super::ours;

const ACTIVE: &str = r#"{"phase":"Active"}"#;
const TERMINATING: &str = r#"{"phase":"Terminating"}"#;
const UNDO: &str = "undo /p/ --kubernetes-namespace=shop --yes";

#[test]
fn a_namespace_returns_with_its_objects_and_nothing_else_changes() {
    let (_server, tool) = ours();
    for line in [
        format!("put /p/namespaces/shop {ACTIVE}"),
        "put /p/deployments/shop/web 1".to_owned(),
        "put /p/pods/shop/web-1 2".to_owned(),
        "put /p/pods/shop2/other 3".to_owned(),
        format!("put /p/namespaces/shop {TERMINATING}"),
        "del /p/deployments/shop/web".to_owned(),
        format!("put /p/namespaces/shop {TERMINATING}"),
        "del /p/pods/shop/web-1".to_owned(),
        "del /p/namespaces/shop".to_owned(),
        "put /p/pods/shop2/other 4".to_owned(),
        format!("put /p/namespaces/shop2 {ACTIVE}"),
    ] {
        tool.ok(&line);
    }
    tool.refused("undo /p/namespaces/shop --yes", 1, "undo /p/ --kubernetes-namespace shop ");
    tool.refused(&format!("{UNDO} --to-revision=6"), 1, "already being deleted");
    tool.refused("undo /p/ --kubernetes-namespace=shop2 --yes", 1, "Check the name");

    // The namespace is named among the older deletions, with the command for all its objects.
    tool.ok("put /p/roles/shop2/reader 5");
    tool.ok("del /p/roles/shop2/reader");
    run_printed(&tool.ok("undo /p/ --dry-run --yes"), 0, "");
    let expected = format!(
        "deployments/shop/web=1 namespaces/shop={ACTIVE} namespaces/shop2={ACTIVE} \
         pods/shop/web-1=2 pods/shop2/other=4"
    );
    assert_eq!(tool.values(), expected);
    assert!(tool.restores_nothing(UNDO).contains("Nothing to change"));

    tool.ok(&format!("compaction {}", tool.revision()));
    tool.refused(UNDO, 1, "pass --archive");
}

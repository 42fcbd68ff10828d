//! Third-party clients of the database engine, unmodified.

use std::process::Command;

use keyward_tests::database::{ADMIN, Database, PASSWORD, Product};
use keyward_tests::server::{ROOT, Server};
use keyward_tests::{prerequisite, suite};
use vaultrs::api::database::requests::{PostgreSQLConnectionRequest, SetRoleRequest};
use vaultrs::client::{VaultClient, VaultClientSettingsBuilder};
use vaultrs::database::{connection, role};

use super::{CREATE, issue};

#[test]
fn vaultrs() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let server = Server::dev();
    let settings = VaultClientSettingsBuilder::default().address(&server.address).token(ROOT).build().unwrap();
    let client = VaultClient::new(settings).unwrap();
    let url = database.connection_url().replace("verify-full", "require");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let account = runtime.block_on(async {
        vaultrs::sys::mount::enable(&client, "db", "database", None).await.unwrap();
        let mut request = PostgreSQLConnectionRequest::builder();
        request.plugin_name(Product::Postgres.plugin_name()).connection_url(url).username(ADMIN).password(PASSWORD);
        request.allowed_roles(vec!["app".to_owned()]);
        connection::postgres(&client, "db", "main", Some(&mut request)).await.unwrap();
        assert_eq!(connection::read(&client, "db", "main").await.unwrap().allowed_roles, ["app"]);
        connection::rotate(&client, "db", "main").await.unwrap();
        connection::reset(&client, "db", "main").await.unwrap();
        let mut request = SetRoleRequest::builder();
        request.db_name("main").creation_statements(vec![CREATE.to_owned()]);
        role::set(&client, "db", "app", Some(&mut request)).await.unwrap();
        assert_eq!(role::read(&client, "db", "app").await.unwrap().db_name, "main");
        let account = role::creds(&client, "db", "app").await.unwrap();
        connection::delete(&client, "db", "main").await.unwrap();
        account
    });
    database.login(&account.username, &account.password).unwrap();
}

/// A second plan is empty, and `destroy` works although an account is in use.
#[test]
fn terraform() {
    let Some(terraform) = prerequisite::program("terraform") else { return };
    // conda-forge installs providers here, so no registry is contacted.
    let plugins = terraform.parent().unwrap().join("../plugins");
    if !plugins.join("registry.terraform.io/hashicorp/vault").is_dir() {
        return prerequisite::skip("terraform", format!("the Vault provider is not in {}", plugins.display()));
    }
    let Some(database) = Database::start(Product::Postgres) else { return };
    database.sql("CREATE ROLE fixed LOGIN");
    let (server, folder) = (Server::dev(), tempfile::tempdir().unwrap());
    std::fs::copy(suite::data("clients/terraform/database/main.tf"), folder.path().join("main.tf")).unwrap();
    let run = |words: &[&str]| {
        let mut command = Command::new(&terraform);
        command.current_dir(folder.path()).args(words).args(["-no-color", "-input=false"]).env_clear();
        command.envs([("VAULT_ADDR", &*server.address), ("VAULT_TOKEN", ROOT), ("CHECKPOINT_DISABLE", "1")]);
        command.envs([("TF_VAR_url", database.connection_url()), ("TF_VAR_ca", database.ca())]);
        let output = command.env("TF_VAR_password", PASSWORD).env("HOME", folder.path()).output().unwrap();
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        assert!(output.status.success(), "{words:?}: {stdout}{stderr}");
    };
    run(&["init", &format!("-plugin-dir={}", plugins.display())]);
    run(&["apply", "-auto-approve"]);
    let account = issue(&mut server.client(), "app");
    database.login(&account.name, &account.password).unwrap();
    run(&["plan", "-detailed-exitcode"]);
    run(&["destroy", "-auto-approve", "-refresh=false"]);
    assert_eq!(database.accounts(), ["fixed"]);
}

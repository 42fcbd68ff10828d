//! The guide "Give each job its own database account".

use std::fs;

use keyward_tests::database::{Database, PASSWORD, Product};
use keyward_tests::guide;
use keyward_tests::server::Server;

#[test]
fn each_job_gets_its_own_account() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let (server, folder) = (Server::dev(), tempfile::tempdir().unwrap());
    fs::copy(database.ca_file(), folder.path().join("ca.pem")).unwrap();
    fs::write(folder.path().join("admin-password"), PASSWORD).unwrap();
    let host = format!("127.0.0.1:{}", database.port());
    guide::run("database-account-per-job.md", &server, folder.path(), &[("db.example.com", &host)]);
    assert_eq!(database.accounts(), [""; 0]);
}

//! A real OpenLDAP that binds only over TLS.
//!
//! Below [`PEOPLE`] are [`SERVICE`], `uid=alice`, `uid=bob`, a referral and an alias of `ou=groups`. To put the client to
//! the test, every account may read `userPassword`, and an empty password binds as anonymous, as in Active Directory.

use std::fs::{self, File};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::reservation::Port;
use crate::{database, prerequisite, suite};

/// The folder of the accounts.
pub const PEOPLE: &str = "ou=people,dc=example,dc=org";
/// An account, whose `description` repeats its password.
pub const SERVICE: &str = "uid=service,ou=people,dc=example,dc=org";
/// Its password.
pub const PASSWORD: &str = "directory-Pw7-service";
/// The password of `uid=alice`.
pub const ALICE_PASSWORD: &str = "directory-Pw7-of-alice";

/// A directory on 127.0.0.1. It is killed on drop.
pub struct Slapd {
    /// For `ldap` with StartTLS, and for `ldaps`.
    ports: [Port; 2],
    process: Child,
    folder: TempDir,
}

impl Slapd {
    /// Starts a directory, or records a skip if it is not installed.
    pub fn start() -> Option<Self> {
        let program = prerequisite::find_program("slapd").or_else(|_| prerequisite::find_program("/usr/sbin/slapd"));
        let program = prerequisite::require("slapd", program)?;
        let (folder, ports) = (tempfile::tempdir().unwrap(), [Port::reserve(), Port::reserve()]);
        database::write_certificates(folder.path());
        fs::create_dir(folder.path().join("data")).unwrap();
        fs::write(folder.path().join("slapd.conf"), CONFIGURATION).unwrap();
        fs::write(folder.path().join("entries.ldif"), entries(&ports[0])).unwrap();
        let log = folder.path().join("log");
        let command = || {
            let mut command = Command::new(&program);
            command.current_dir(folder.path()).stdin(Stdio::null()).stderr(File::create(&log).unwrap());
            command
        };
        let added = command().args(["-T", "add", "-q", "-f", "slapd.conf", "-l", "entries.ldif"]).status().unwrap();
        assert!(added.success(), "slapadd: {}", suite::read(&log));
        let urls = format!("ldap://{}/ ldaps://{}/", ports[0].address(), ports[1].address());
        let process = command().args(["-d", "stats", "-f", "slapd.conf", "-h", &urls]).spawn().unwrap();
        let mut slapd = Self { ports, process, folder };
        suite::wait_for("slapd listens", Duration::from_secs(60), || {
            assert!(slapd.process.try_wait().unwrap().is_none(), "slapd ended: {}", suite::read(&log));
            slapd.ports.iter().all(|port| TcpStream::connect(port.address()).is_ok()).then_some(())
        });
        Some(slapd)
    }

    /// The port of `ldap`, with StartTLS.
    pub fn ldap_port(&self) -> u16 {
        self.ports[0].address().port()
    }

    /// The port of `ldaps`.
    pub fn ldaps_port(&self) -> u16 {
        self.ports[1].address().port()
    }

    /// The certificate of the server's authority, as PEM. The server's own is for `127.0.0.1` and `localhost`.
    pub fn ca(&self) -> String {
        suite::read(self.folder.path().join("ca.pem"))
    }

    /// The log, with a line for each operation.
    pub fn log(&self) -> String {
        suite::read(self.folder.path().join("log"))
    }
}

impl Drop for Slapd {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

const CONFIGURATION: &str = "\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
allow bind_anon_dn
security simple_bind=128
TLSCertificateFile server.pem
TLSCertificateKeyFile server.key
database mdb
suffix dc=example,dc=org
directory data
access to * by users read by anonymous auth
";

/// The referral names this server itself.
fn entries(port: &Port) -> String {
    let person = |name: &str, more: &str| {
        format!("dn: uid={name},{PEOPLE}\nobjectClass: inetOrgPerson\nuid: {name}\ncn: {name}\nsn: Example\n{more}")
    };
    let extensible = "objectClass: extensibleObject";
    [
        "dn: dc=example,dc=org\nobjectClass: domain\ndc: example\n".to_owned(),
        format!("dn: {PEOPLE}\nobjectClass: organizationalUnit\nou: people\n"),
        "dn: ou=groups,dc=example,dc=org\nobjectClass: organizationalUnit\nou: groups\n".to_owned(),
        person("service", &format!("userPassword: {PASSWORD}\ndescription: it is {PASSWORD}\n")),
        person("alice", &format!("userPassword: {ALICE_PASSWORD}\nuserPassword;lang-de: {ALICE_PASSWORD}\n")),
        person("bob", "jpegPhoto:: /9j/\n"),
        format!(
            "dn: ou=alias,{PEOPLE}\nobjectClass: alias\n{extensible}\nou: alias\n\
             aliasedObjectName: ou=groups,dc=example,dc=org\n"
        ),
        format!(
            "dn: ou=remote,{PEOPLE}\nobjectClass: referral\n{extensible}\nou: remote\n\
             ref: ldap://{}/ou=groups,dc=example,dc=org\n",
            port.address()
        ),
    ]
    .join("\n")
}

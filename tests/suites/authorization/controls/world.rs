//! A strict cluster with a remote engine, and the servers that it calls. All use TLS, which `strict` demands.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyward_model::{Clock as _, SystemClock};
use keyward_tests::cluster::{Cluster, SETTLE_MAX};
use keyward_tests::server::{Server, binary};
use keyward_tests::slapd::Slapd;
use keyward_tests::suite;
use rcgen::{CertificateParams, KeyPair, PKCS_ED25519, SigningKey as _};
use reqwest::blocking::{Client, RequestBuilder};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use rustls_pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};

pub(super) const NODES: [&str; 3] = ["leader", "follower", "replica"];
pub(super) const AUDIENCE: &str = "keyward.secrets";

pub(super) struct World {
    /// The operator at each of [`NODES`].
    pub(super) nodes: Vec<Api>,
    /// The operator of the external store.
    pub(super) store: Api,
    /// The certificate of every server and client, as PEM.
    pub(super) certificate: String,
    pub(super) services: Arc<Services>,
    /// `None` after a recorded skip.
    pub(super) directory: Option<Slapd>,
    _servers: Vec<Server>,
    _addresses: Cluster,
}

/// The remote engine and the identity provider.
pub(super) struct Services {
    pub(super) url: String,
    pub(super) key: KeyPair,
    pub(super) permits: AtomicBool,
}

/// One caller at one node.
#[derive(Clone)]
pub(super) struct Api {
    pub(super) client: Client,
    pub(super) address: String,
    pub(super) tenant: &'static str,
    pub(super) token: String,
}

impl World {
    pub(super) fn start() -> Self {
        let mut addresses = Cluster::beside_others();
        let ips = [(); 4].map(|()| addresses.add()).map(|node| addresses.nodes[node].ip.to_string());
        let (key, folder) = (KeyPair::generate().unwrap(), addresses.folder().to_owned());
        let mut params = CertificateParams::new([&ips[..], &["127.0.0.1".to_owned()]].concat()).unwrap();
        params.not_after = rcgen::date_time_ymd(2100, 1, 1);
        let signed = params.self_signed(&key).unwrap();
        let (certificate, pem, files) = (signed.pem(), folder.join("all.pem"), folder.join("files"));
        let (key_file, identity) = (folder.join("all.key"), certificate.clone() + key.serialize_pem().as_str());
        std::fs::create_dir_all(files.join("mounted")).unwrap();
        for (path, text) in
            [(&pem, &certificate), (&key_file, &key.serialize_pem()), (&files.join("mounted/app"), &"x".to_owned())]
        {
            std::fs::write(path, text).unwrap();
        }
        let tls = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let tls =
            tls.with_single_cert(vec![signed.der().clone()], PrivatePkcs8KeyDer::from(key.serialize_der()).into());
        let services = Services::start(Arc::new(tls.unwrap()));
        let client = client(&certificate, &identity);

        let mut servers = Vec::new();
        let mut start = |number: usize, enforcement: &str, more: &[&str]| {
            let (ip, data, file) = (&ips[number], &addresses.nodes[number].data, folder.join(format!("{number}.toml")));
            let text = format!(
                "data = {data:?}\naudit.durability = 'kernel'\ntenants.destinations = ['127.0.0.1']\n\
                 [listen]\naddress = '{ip}:8200'\ntls = 'files'\ncertificate = {pem:?}\nkey = {key_file:?}\n\
                 client_certificates = true\nworkers = 1\n\
                 [cluster]\nlisten = '{ip}:8201'\nnode_name = 'node{number}'\nsettle_s = 1\nleader_timeout_ms = 10000\n\
                 [enforcement]\n{enforcement}"
            );
            std::fs::write(&file, text).unwrap();
            let mut command = Command::new(binary());
            command.args(["server", "--config"]).arg(&file).args(more);
            // An AWS mount has no setting for a certificate authority.
            servers.push(
                Server::launch(command.env("SSL_CERT_FILE", &pem).env("AWS_EC2_METADATA_DISABLED", "true")).unwrap(),
            );
            Api {
                client: client.clone(),
                address: format!("https://{ip}:8200"),
                tenant: "default",
                token: String::new(),
            }
        };
        let enforcement = format!(
            "strict = true\nticket_hook_mode = 'syntactic'\npdp_url = '{}'\npdp_ca_file = {pem:?}\n\
             file_mount_path = {files:?}\nyaml_vault_path = {files:?}\n",
            services.url
        );
        let initialise = |api: Api| api.with_token(&api.post("sys/init", &json!({}))["root_token"]);
        let (store, mut nodes) = (initialise(start(3, "", &[])), vec![initialise(start(0, &enforcement, &[]))]);
        for kind in [json!({}), json!({ "replica": true, "region": "far" })] {
            let made = nodes[0].post("sys/cluster/join-token", &kind);
            let node = start(nodes.len(), &enforcement, &["--join", made["data"]["join_token"].as_str().unwrap()]);
            nodes.push(Api { token: nodes[0].token.clone(), ..node });
        }
        let world = Self {
            nodes,
            store,
            certificate,
            services,
            directory: Slapd::start(),
            _servers: servers,
            _addresses: addresses,
        };
        world.settle();
        world
    }

    /// Waits until every node has all changes so far.
    pub(super) fn settle(&self) {
        static MARKS: AtomicU32 = AtomicU32::new(0);
        let path = format!("sys/policies/acl/mark-{}", MARKS.fetch_add(1, Ordering::Relaxed));
        self.nodes[0].post(&path, &json!({ "policy": "# a mark" }));
        for node in &self.nodes {
            suite::wait_for("a node catches up", SETTLE_MAX, || {
                (node.send("GET", &path, &Value::Null).0 == 200).then_some(())
            });
        }
    }
}

impl Api {
    pub(super) fn with_token(&self, token: &Value) -> Self {
        Self { token: token.as_str().unwrap().to_owned(), ..self.clone() }
    }

    pub(super) fn at(&self, node: &Self) -> Self {
        Self { address: node.address.clone(), ..self.clone() }
    }

    pub(super) fn request(&self, verb: &str, path: &str) -> RequestBuilder {
        let request = self.client.request(verb.parse().unwrap(), format!("{}/v1/{path}", self.address));
        let request = if self.tenant == "default" { request } else { request.header("X-Vault-Namespace", self.tenant) };
        if self.token.is_empty() { request } else { request.bearer_auth(&self.token) }
    }

    /// Returns the status and the body, to which the hint of a denial is added.
    pub(super) fn send(&self, verb: &str, path: &str, body: &Value) -> (u16, Value) {
        // On a busy machine the remote engine's answer can come too late, and nothing is decided.
        let (response, _) = suite::wait_for(path, SETTLE_MAX, || {
            let request = self.request(verb, path);
            let request = if body.is_null() { request } else { request.json(body) };
            Some(request.send().unwrap()).filter(|response| response.status().as_u16() != 503)
        });
        let hint = response.headers().get("keyward-hint").map(|hint| json!(hint.to_str().unwrap()));
        let (status, mut body) = (response.status().as_u16(), response.json::<Value>().unwrap_or_default());
        if let Some(hint) = hint {
            body["hint"] = hint;
        }
        (status, body)
    }

    pub(super) fn get(&self, path: &str) -> Value {
        self.succeed("GET", path, &Value::Null)
    }

    pub(super) fn post(&self, path: &str, body: &Value) -> Value {
        self.succeed("POST", path, body)
    }

    fn succeed(&self, verb: &str, path: &str, body: &Value) -> Value {
        let (status, answer) = self.send(verb, path, body);
        assert!(status < 300, "{verb} {path} in {}: {status} {answer}", self.tenant);
        answer
    }
}

impl Services {
    fn start(tls: Arc<ServerConfig>) -> Arc<Self> {
        let (listener, key) =
            (TcpListener::bind("127.0.0.1:0").unwrap(), KeyPair::generate_for(&PKCS_ED25519).unwrap());
        let services =
            Arc::new(Self { url: format!("https://{}", listener.local_addr().unwrap()), key, permits: true.into() });
        let shared = Arc::clone(&services);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (services, tls) = (Arc::clone(&shared), Arc::clone(&tls));
                std::thread::spawn(move || services.serve(stream, tls));
            }
        });
        services
    }

    /// A token of this type for an hour, in which `more` replaces claims.
    pub(super) fn sign(&self, kind: &str, more: &Value) -> String {
        let now = SystemClock.now().seconds();
        let mut claims = json!({ "iss": self.url, "aud": AUDIENCE, "iat": now, "auth_time": now, "exp": now + 3600 });
        claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let signed = [json!({ "alg": "EdDSA", "typ": kind }), claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes()).unwrap()))
    }

    fn serve(&self, stream: TcpStream, tls: Arc<ServerConfig>) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut stream = BufReader::new(StreamOwned::new(ServerConnection::new(tls).unwrap(), stream));
        loop {
            let mut head = String::new();
            while stream.read_line(&mut head)? > 2 {}
            let Some(path) = head.split(' ').nth(1) else { return Ok(()) };
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
            stream.read_exact(&mut body)?;
            let body = String::from_utf8_lossy(&body);
            let (kind, answer) = if path == "/sts/" {
                ("text/xml", sts(&body))
            } else {
                ("application/json", self.answer(path, &body).to_string())
            };
            let head = format!("HTTP/1.1 200 OK\r\ncontent-type: {kind}\r\ncontent-length: {}", answer.len());
            stream.get_mut().write_all(format!("{head}\r\n\r\n{answer}").as_bytes())?;
            stream.get_mut().flush()?;
        }
    }

    fn answer(&self, path: &str, body: &str) -> Value {
        let (url, decision) = (&self.url, json!({ "decision": self.permits.load(Ordering::SeqCst) }));
        match path {
            "/.well-known/openid-configuration" => json!({
                "issuer": url, "authorization_endpoint": url, "token_endpoint": format!("{url}/token"),
                "jwks_uri": format!("{url}/keys"),
            }),
            "/keys" => {
                let x = URL_SAFE_NO_PAD.encode(self.key.public_key_raw());
                json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": x }] })
            }
            // The test passes the ID token as the code.
            "/token" => json!({ "access_token": "x", "token_type": "Bearer", "id_token": parameter(body, "code") }),
            "/access/v1/evaluations" => {
                let count = serde_json::from_str::<Value>(body).unwrap()["evaluations"].as_array().unwrap().len();
                json!({ "evaluations": vec![decision; count] })
            }
            _ => decision,
        }
    }
}

/// A response that serves for every action. The interop suite has the tests with real signatures.
fn sts(form: &str) -> String {
    let (action, end) = (parameter(form, "Action"), SystemClock.now().plus_seconds(3600).rfc3339());
    format!(
        "<{action}Response><{action}Result><Arn>arn:aws:iam::123456789012:user/job</Arn><UserId>1</UserId>\
         <Account>123456789012</Account><Credentials><AccessKeyId>a</AccessKeyId><SecretAccessKey>b</SecretAccessKey>\
         <SessionToken>c</SessionToken><Expiration>{end}</Expiration></Credentials></{action}Result></{action}Response>"
    )
}

/// A parameter of a URL or form, decoded.
pub(super) fn parameter(query: &str, name: &str) -> String {
    let value = query.split(['?', '&']).find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap();
    percent_encoding::percent_decode_str(value).decode_utf8_lossy().into_owned()
}

/// A client that trusts `certificate`, and presents the certificate and key in `identity`.
pub(super) fn client(certificate: &str, identity: &str) -> Client {
    let client = Client::builder().no_proxy().timeout(SETTLE_MAX);
    let client = client.tls_certs_only([reqwest::Certificate::from_pem(certificate.as_bytes()).unwrap()]);
    client.identity(reqwest::Identity::from_pem(identity.as_bytes()).unwrap()).build().unwrap()
}

//! The printed lines with which a machine logs in from a computer that knows nothing of this server.

use http::{HeaderMap, Uri};
use keyward_core::error::Refusal;
use keyward_core::identity::sender;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::app::App;
use serde_json::json;

use super::check_word;
use crate::connection;
use crate::steps::Steps;

/// With only these, an address is plain text in a shell and in YAML.
const ADDRESS_PUNCTUATION: &str = "-._/:[]";
const LOGIN: &str = "keyward login -token-only";
const GITHUB_PERMISSIONS: &str = "# List the job's other permissions here too, or GitHub takes them away.
permissions: {id-token: write, contents: read}";
/// The files in which a runner may keep the authorities that it trusts, as words of a shell.
const RUNNER_AUTHORITIES: &str = r#""$NODE_EXTRA_CA_CERTS" "$CURL_CA_BUNDLE" "$SSL_CERT_FILE" /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/cert.pem"#;

/// The settings that all kinds of lines have.
pub(super) struct Lines {
    /// The first address, which is also the audience of a CI job.
    pub(super) address: String,
    /// That address, and then the nodes.
    addresses: Vec<String>,
    /// The name in the certificate of those nodes, if it lacks their addresses.
    server_name: Option<String>,
    /// In PEM. A root outlasts the renewals of the nodes' certificates.
    ca: Option<String>,
    tenant: Option<String>,
    binds: bool,
}

impl Lines {
    /// `callers_ca` verifies `address` for the caller, and is empty if the system's CAs do.
    pub(super) fn new(context: &Context<'_>, address: &str, callers_ca: Option<&str>) -> Result<Self, Refusal> {
        let app = &context.worker.app;
        let address = address.trim_end_matches('/').to_owned();
        check_word("address", &address, ADDRESS_PUNCTUATION)?;
        let mut ca = callers_ca.filter(|pem| !pem.is_empty()).map(checked_pem).transpose()?;

        // A proxy that ends TLS has another certificate than the nodes, and chooses among them itself.
        let own = connection::describe(context, &address)?;
        let is_node = own.nodes.contains(&address) || address == app.address();
        let trusts_system = callers_ca == Some("");
        let has_other_certificate = trusts_system || (ca != own.ca && !connection::is_certified(app, &address));
        let has_proxy = has_other_certificate || !app.config.listen.forwarded_for.trusted.is_empty();

        let mut addresses = vec![address.clone()];
        let can_verify_nodes = own.server_name.is_none() || own.address == address;
        if is_node || !has_proxy {
            let has_tls = address.starts_with("https:");
            let is_usable = |node: &String| {
                node.starts_with("https:") == has_tls && check_word("address", node, ADDRESS_PUNCTUATION).is_ok()
            };
            addresses
                .extend(own.nodes.into_iter().filter(|node| can_verify_nodes && *node != address && is_usable(node)));

            // The next certificate of a public CA may have another root.
            let is_public = trusts_system && !app.config.uses_local_ca();
            ca = if has_tls && !is_public { own.ca.or(ca) } else { None };
        }

        let tenant = (!app.tenant().is_default()).then(|| app.tenant().name().to_owned());
        let server_name = if addresses.len() > 1 { own.server_name } else { None };
        Ok(Self { address, addresses, server_name, ca, tenant, binds: false })
    }

    /// Makes the lines bind their tokens. A proof names its address, which the server must know as its own.
    pub(super) fn bind(&mut self, steps: &mut Steps<'_>) {
        self.binds = true;

        let context = steps.context;
        let app = &context.worker.app;
        let has_list = !app.config.enforcement.public_base_urls.is_empty();
        // Without that list, each node knows its own address.
        let nodes = if has_list { Vec::new() } else { App::voter_addresses(context.reader()).unwrap_or_default() };
        let is_known = |address: &String| nodes.contains(address) || accepts_proofs_for(app, address);

        if !is_known(&self.address) {
            let address = &self.address;
            steps.notes.push(format!("add {address} to enforcement.public_base_urls, or its requests will be refused"));
        }
        self.addresses.retain(|address| *address == self.address || is_known(address));
    }

    pub(super) fn approle(&self, mount: &str, role: &str, role_id: &str) -> String {
        let login = format!("KEYWARD_ROLE_ID={role_id} KEYWARD_SECRET_ID_FILE=\"$PWD/{role}.secret-id\"");
        let command = format!("{LOGIN} -method=approle -path={mount} role_id={role_id} secret_id=@{role}.secret-id");
        format!("# Save the secret id as {role}.secret-id\n{}\n", self.shell(mount, &login, &command).join("\n"))
    }

    pub(super) fn pod(&self, mount: &str, role: &str, account: &str) -> String {
        let login = format!("KEYWARD_JWT_ROLE={role} KEYWARD_JWT_FILE=/var/run/keyward/token");
        let command = format!("{LOGIN} -method=kubernetes -path={mount} role={role} jwt=@/var/run/keyward/token");
        format!(
            "# In the pod's spec:
serviceAccountName: {account}
volumes:
  - name: keyward
    projected:
      sources:
        - serviceAccountToken: {{path: token, audience: keyward, expirationSeconds: 600}}
# In a container that mounts this volume at /var/run/keyward:
{}
",
            self.shell(mount, &login, &command).join("\n")
        )
    }

    /// The service account and the Deployment are the user's own, so their lines are only comments: `kubectl apply`
    /// would remove what an earlier manifest gave them, such as a cloud role.
    pub(super) fn manifest(&self, mount: &str, role: &str, namespace: &str, account: &str) -> String {
        let addresses = self.addresses.join(",");
        let variables = [
            ("KEYWARD_ADDR", Some(addresses.as_str())),
            ("KEYWARD_TLS_SERVER_NAME", self.server_name.as_deref()),
            ("KEYWARD_NAMESPACE", self.tenant.as_deref()),
            ("KEYWARD_AUTH_MOUNT", Some(mount)),
            ("KEYWARD_JWT_ROLE", Some(role)),
            ("KEYWARD_JWT_FILE", Some("/var/run/keyward/token")),
            ("KEYWARD_AUTO_LOGIN", Some("true")),
            ("KEYWARD_BIND_TOKEN", self.binds.then_some("true")),
            ("KEYWARD_CACERT_BYTES", self.ca.as_deref()),
            ("KEYWARD_TRUST_SYSTEM", self.ca.is_some().then_some("true")),
        ];

        // JSON's strings are also YAML's.
        let line = |(name, value): (&str, Option<&str>)| Some(format!("  {name}: {}\n", json!(value?)));
        let data: String = variables.into_iter().filter_map(line).collect();

        format!(
            r#"apiVersion: v1
kind: ConfigMap
metadata: {{name: keyward-{account}, namespace: "{namespace}"}}
data:
{data}
# If the account is new: kubectl -n {namespace} create serviceaccount {account}
# Add to the pod's spec:
#   serviceAccountName: "{account}"
#   containers:
#     - envFrom: [{{configMapRef: {{name: keyward-{account}}}}}]
#       volumeMounts: [{{name: keyward, mountPath: /var/run/keyward}}]
#   volumes:
#     - name: keyward
#       projected: {{sources: [{{serviceAccountToken: {{path: token, audience: keyward, expirationSeconds: 600}}}}]}}
"#
        )
    }

    pub(super) fn gitlab(&self, mount: &str, role: &str) -> String {
        let script = self.jwt_shell(mount, role, "ID_TOKEN");
        format!("id_tokens:\n  ID_TOKEN: {{aud: \"{}\"}}\nscript:\n  - {}\n", self.address, script.join("\n  - "))
    }

    pub(super) fn github(&self, mount: &str, role: &str) -> String {
        if self.binds {
            return self.github_script(mount, role);
        }

        let address = &self.address;
        // The action cannot expect another name than that of its address.
        let (choice, url) = if self.addresses.len() > 1 && self.server_name.is_none() {
            (self.github_node_choice(), "${{ steps.keyward.outputs.url }}")
        } else {
            (String::new(), address.as_str())
        };
        let script = self.ca.as_deref().map(github_authorities).unwrap_or_default() + choice.as_str();
        let step = if script.is_empty() { "" } else { "\n  - id: keyward\n    shell: bash\n    run: |" };
        // The action's `caCertificate` would replace Node's authorities, while this variable adds to them.
        let trust = if self.ca.is_some() {
            "\n    env:\n      NODE_EXTRA_CA_CERTS: ${{ steps.keyward.outputs.ca }}"
        } else {
            ""
        };
        let tenant = self.tenant.as_ref().map(|name| format!("\n      namespace: \"{name}\""));

        format!(
            r#"{GITHUB_PERMISSIONS}
steps:{step}{script}
  - uses: hashicorp/vault-action@v3{trust}
    with:
      url: {url}{}
      method: jwt
      path: "{mount}"
      role: "{role}"
      jwtGithubAudience: {address}
      # secrets: secret/data/PATH KEY | VARIABLE
"#,
            tenant.unwrap_or_default()
        )
    }

    /// Vault's action cannot prove a key, so the job logs in with the command line.
    fn github_script(&self, mount: &str, role: &str) -> String {
        let script = self.jwt_shell(mount, role, "jwt");
        format!(
            r#"{GITHUB_PERMISSIONS}
steps:
  - shell: bash
    run: |
      answer=$(curl -fgsS -H "Authorization: Bearer $ACTIONS_ID_TOKEN_REQUEST_TOKEN" "$ACTIONS_ID_TOKEN_REQUEST_URL&audience={}")
      jwt=$(printf %s "$answer" | sed -n 's/.*"value": *"\([^"]*\)".*/\1/p')
      {}
      # Install keyward in an earlier step, and go on here: keyward run -- COMMAND
"#,
            self.address,
            script.join("\n      ")
        )
    }

    /// The action takes only one address, so a step before it finds a node that serves.
    fn github_node_choice(&self) -> String {
        let trust = if self.ca.is_some() { " --cacert \"$ca\"" } else { "" };
        format!(
            r#"
      for pause in 0 2 4 8; do
        sleep "$pause"
        for url in '{}'; do
          curl -fgsS -m 5{trust} "$url/v1/sys/health?standbyok=true" > /dev/null || continue
          echo "url=$url" >> "$GITHUB_OUTPUT"
          exit 0
        done
      done
      exit 1"#,
            self.addresses.join("' '")
        )
    }

    fn jwt_shell(&self, mount: &str, role: &str, variable: &str) -> Vec<String> {
        let command = format!("printenv KEYWARD_JWT | {LOGIN} -method=jwt -path={mount} role={role} jwt=-");
        self.shell(mount, &format!("KEYWARD_JWT_ROLE={role} KEYWARD_JWT=\"${variable}\""), &command)
    }

    /// Commands of one line each. `login` has the variables of the login, and `command` prints a token.
    fn shell(&self, mount: &str, login: &str, command: &str) -> Vec<String> {
        let tenant = self.tenant.as_ref().map(|name| format!(" KEYWARD_NAMESPACE=\"{name}\"")).unwrap_or_default();

        let mut commands = vec![format!("export KEYWARD_ADDR='{}'{tenant}", self.addresses.join(","))];
        commands.extend(self.server_name.as_ref().map(|name| format!("export KEYWARD_TLS_SERVER_NAME='{name}'")));
        commands
            .extend(self.ca.as_ref().map(|pem| format!("export KEYWARD_CACERT_BYTES=\"$({})\"", print_command(pem))));
        // The server may get a certificate of a public CA later.
        commands.extend(self.ca.is_some().then(|| "export KEYWARD_TRUST_SYSTEM=true".to_owned()));
        commands.push(format!("export {login}"));
        commands.push(format!("export KEYWARD_AUTH_MOUNT={mount} KEYWARD_AUTO_LOGIN=true"));
        commands.extend(self.binds.then(|| "export KEYWARD_BIND_TOKEN=true".to_owned()));
        commands.push("unset KEYWARD_TOKEN BAO_TOKEN VAULT_TOKEN".to_owned());

        // The script itself may use the token. A program that inherited it would not log in again when it ends, so it
        // is not exported.
        if !self.binds {
            commands.push(format!("command -v keyward >/dev/null && KEYWARD_TOKEN=$({command}) || true"));
        }
        commands
    }
}

/// Saves the CA together with the runner's authorities, because the server may get a certificate of another CA later.
fn github_authorities(pem: &str) -> String {
    format!(
        r#"
      ca=$(mktemp "${{RUNNER_TEMP:-/tmp}}/keyward-ca.XXXXXX")
      {} > "$ca"
      for file in {RUNNER_AUTHORITIES}; do
        if [ -r "$file" ]; then (echo; cat "$file") >> "$ca"; fi
      done
      echo "ca=$ca" >> "$GITHUB_OUTPUT""#,
        print_command(pem)
    )
}

fn accepts_proofs_for(app: &App, address: &str) -> bool {
    let Ok(uri) = address.parse::<Uri>() else { return false };
    (0..=app.config.listeners.len()).any(|listener| sender::address(app, listener, &uri, &HeaderMap::new()).is_some())
}

fn print_command(pem: &str) -> String {
    format!("printf %b '{}'", pem.replace('\n', "\\n"))
}

fn checked_pem(text: &str) -> Result<String, Refusal> {
    let pem = text.replace('\r', "");
    let is_plain = pem.chars().all(|c| c.is_ascii_alphanumeric() || "+/=- \n".contains(c));
    if is_plain && pem.starts_with("-----BEGIN CERTIFICATE-----") && !pem.contains("PRIVATE KEY") {
        return Ok(pem);
    }
    Err(Refusal::malformed("`ca` must be certificates in PEM, and nothing else"))
}

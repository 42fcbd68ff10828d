//! A real Apache Kafka broker. Its own tools change topics, and `kcat` reads them.
//!
//! It creates a missing topic for any client that allows it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use tempfile::TempDir;

use crate::client::Client;
use crate::reservation::Port;
use crate::{database, prerequisite, suite};

/// A user with all rights, for PLAIN and both SCRAM mechanisms.
pub const USER: &str = "keyward";
/// A user without rights, for PLAIN.
pub const STRANGER: &str = "stranger";
/// The password of both.
pub const PASSWORD: &str = "broker-Pw7-of-keyward";
/// The number of partitions of a topic from [`Kafka::create_topic`].
pub const PARTITIONS: u32 = 3;
/// A start takes five seconds; the rest is for a busy machine.
const START_MAX: Duration = Duration::from_secs(180);

/// The ports of the broker.
#[derive(Clone, Copy)]
pub enum Listener {
    /// Neither TLS nor SASL.
    Plain,
    /// TLS, with `client.pem` and `client.key` required.
    Certificate,
    /// TLS with SASL.
    SaslTls,
    /// SASL without TLS.
    Sasl,
}

/// A record, as `kcat` read it.
#[derive(Deserialize, Debug)]
pub struct Message {
    /// The partition that holds it.
    pub partition: u32,
    /// The key.
    pub key: String,
    /// The value.
    pub payload: String,
    /// Names and values in turn.
    #[serde(default)]
    pub headers: Vec<String>,
}

/// A broker on 127.0.0.1 that is its own controller. It is killed on drop.
pub struct Kafka {
    /// By [`Listener`], and then the controller's.
    ports: [Port; 5],
    process: Option<Child>,
    folder: TempDir,
    jars: PathBuf,
}

impl Kafka {
    /// Looks for the programs, and records no skip.
    ///
    /// # Errors
    /// One is missing.
    pub fn probe() -> Result<(), String> {
        find_jars().map(drop)
    }

    /// Starts a broker, or records a skip if it is not installed.
    pub fn start() -> Option<Self> {
        let jars = prerequisite::require("kafka", find_jars())?;
        let (folder, ports) = (tempfile::tempdir().unwrap(), std::array::from_fn(|_| Port::reserve()));
        let mut kafka = Self { ports, process: None, folder, jars };
        database::write_certificates(kafka.folder.path());
        let keystore = suite::read(kafka.file("server.key")) + &suite::read(kafka.file("server.pem"));
        fs::write(kafka.file("keystore.pem"), keystore).unwrap();
        fs::write(kafka.file("server.properties"), kafka.properties()).unwrap();
        let mut format = kafka.java("kafka.tools.StorageTool");
        format.args(["format", "-c", "server.properties", "-t", "a2V5d2FyZC10ZXN0LWthZg"]);
        for bits in [256, 512] {
            format.args(["--add-scram", &format!("SCRAM-SHA-{bits}=[name={USER},password={PASSWORD}]")]);
        }
        output(&mut format, "");
        kafka.launch(&[]);
        Some(kafka)
    }

    /// Kills the broker with `SIGKILL`.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().ok();
            process.wait().ok();
        }
    }

    /// Starts the broker again on its data and ports, and waits until it answers.
    pub fn restart(&mut self) {
        self.kill();
        // The new process is admitted only when the session of the old one has expired.
        self.launch(&["--override", "broker.session.timeout.ms=2000"]);
    }

    fn launch(&mut self, arguments: &[&str]) {
        let log = File::create(self.file("log")).unwrap();
        let mut command = self.java("kafka.Kafka");
        command
            .arg("server.properties")
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.process = Some(command.spawn().unwrap());
        suite::wait_for("Kafka listens", START_MAX, || {
            let has_ended = self.process.as_mut().unwrap().try_wait().unwrap().is_some();
            assert!(!has_ended, "Kafka ended: {}", suite::read(self.file("log")));
            self.ports.iter().all(|port| TcpStream::connect(port.address()).is_ok()).then_some(())
        });
        self.topics();
    }

    /// `host:port` of a listener.
    pub fn address(&self, listener: Listener) -> String {
        self.ports[listener as usize].address().to_string()
    }

    /// A file in the broker's directory, such as `ca.pem`, `client.pem` or `client.key`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The names of all topics.
    pub fn topics(&self) -> Vec<String> {
        let listed: Value = serde_json::from_str(&self.kcat(&["-L", "-J"], "")).unwrap();
        listed["topics"].as_array().unwrap().iter().map(|topic| topic["topic"].as_str().unwrap().to_owned()).collect()
    }

    /// Creates a topic with default settings, much faster than [`Kafka::topic_command`].
    pub fn create_topic(&self, topic: &str) {
        suite::wait_for("the topic has leaders", START_MAX, || {
            let listed = self.kcat(&["-L", "-t", topic, "-X", "allow.auto.create.topics=true"], "");
            (listed.matches(", leader 1,").count() == PARTITIONS as usize).then_some(())
        });
    }

    /// Runs `kafka-topics.sh`.
    pub fn topic_command(&self, arguments: &[&str]) {
        let mut command = self.java("org.apache.kafka.tools.TopicCommand");
        output(command.args(["--bootstrap-server", &self.address(Listener::Plain)]).args(arguments), "");
    }

    /// Runs `kcat` with `input`, and returns its output.
    pub fn kcat(&self, arguments: &[&str], input: &str) -> String {
        let mut command = Command::new("kcat");
        command.args(["-F", "/dev/null", "-q", "-m", "60", "-b", &self.address(Listener::Plain)]);
        output(command.args(["-X", "fetch.wait.max.ms=10"]).args(arguments), input)
    }

    /// Reads a whole topic. The records of a partition are in order.
    pub fn read(&self, topic: &str) -> Vec<Message> {
        let dump = self.kcat(&["-C", "-e", "-J", "-X", "check.crcs=true", "-t", topic], "");
        dump.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn java(&self, class: &str) -> Command {
        let mut command = Command::new("java");
        command.current_dir(self.folder.path()).arg("-cp").arg(self.jars.join("*"));
        command.args(["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]);
        command.args(["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"]);
        command.args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Djava.io.tmpdir=.", class]);
        command
    }

    fn properties(&self) -> String {
        let [plain, certificate, sasl_tls, sasl, controller] = self.ports.each_ref().map(Port::address);
        let listeners =
            format!("PLAINTEXT://{plain},SSL://{certificate},SASL_SSL://{sasl_tls},SASL_PLAINTEXT://{sasl}");
        let mut text = format!(
            "{PROPERTIES}\
             controller.quorum.voters=1@{controller}\n\
             listeners={listeners},CONTROLLER://{controller}\n\
             advertised.listeners={listeners}\n\
             num.partitions={PARTITIONS}\n\
             super.users=User:ANONYMOUS;User:{USER}\n\
             ssl.principal.mapping.rules=RULE:^.*$/{USER}/\n"
        );
        let security = "org.apache.kafka.common.security";
        let plain = format!(
            "{security}.plain.PlainLoginModule required user_{USER}=\"{PASSWORD}\" user_{STRANGER}=\"{PASSWORD}\""
        );
        let scram = format!("{security}.scram.ScramLoginModule required");
        for listener in ["sasl_ssl", "sasl_plaintext"] {
            for (mechanism, module) in [("plain", &plain), ("scram-sha-256", &scram), ("scram-sha-512", &scram)] {
                text += &format!("listener.name.{listener}.{mechanism}.sasl.jaas.config={module};\n");
            }
        }
        text
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        self.kill();
    }
}

const PROPERTIES: &str = "\
process.roles=broker,controller
node.id=1
log.dirs=data
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
ssl.keystore.type=PEM
ssl.keystore.location=keystore.pem
ssl.truststore.type=PEM
ssl.truststore.location=ca.pem
listener.name.ssl.ssl.client.auth=required
auto.create.topics.enable=true
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
log.cleaner.dedupe.buffer.size=2097152
num.network.threads=1
broker.heartbeat.interval.ms=250
";

/// Waits until `is_reached` accepts the state of the Kafka sink at the client's node, and returns that state.
pub fn await_sink(client: &mut Client, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
    let mut status = Value::Null;
    let reached = suite::try_wait(START_MAX, || {
        let response = client.get("sys/audit-sinks").json();
        let sinks = response["data"]["sinks"].as_array();
        status = sinks.and_then(|sinks| sinks.iter().find(|sink| sink["name"] == "kafka")).unwrap_or(&response).clone();
        is_reached(&status).then_some(()).or_else(|| {
            // Each request makes a record. The sink must have time to send it, or it would always lag.
            suite::rest(Duration::from_millis(250));
            None
        })
    });
    assert!(reached.is_some(), "{what}: {status}");
    status
}

/// Waits until the Kafka sink at the client's node has all records.
pub fn await_delivery(client: &mut Client) {
    await_sink(client, "the sink has caught up", |status| status["healthy"] == true && status["lag_records"] == 0);
}

/// Returns the complete lines of all segments in a node's audit directory.
pub fn lines_on_disk(audit: &Path) -> Vec<String> {
    let files = fs::read_dir(audit).unwrap().map(|entry| entry.unwrap().path());
    let segments = files.filter(|path| path.extension().is_some_and(|end| end == "jsonl"));
    let text: Vec<_> = segments.map(suite::read).collect();
    let lines = text.iter().flat_map(|text| text.split_inclusive('\n')).filter_map(|line| line.strip_suffix('\n'));
    lines.map(str::to_owned).collect()
}

/// Asserts that, without their repetitions, the records of each stream are in order in each partition.
pub fn assert_ordered(messages: &[Message]) {
    #[derive(Deserialize)]
    struct RecordPosition {
        stream: String,
        seq: u64,
    }
    let mut seen = BTreeMap::<_, Vec<u64>>::new();
    for message in messages {
        let RecordPosition { stream, seq } = serde_json::from_str(&message.payload).unwrap();
        let earlier = seen.entry((message.partition, stream)).or_default();
        if let Err(place) = earlier.binary_search(&seq) {
            assert_eq!(place, earlier.len(), "out of order: {message:?}");
            earlier.push(seq);
        }
    }
}

fn find_jars() -> Result<PathBuf, String> {
    prerequisite::find_program("java").and_then(|_| prerequisite::find_program("kcat"))?;
    let jars = std::env::var_os("KEYWARD_KAFKA_JARS").map(PathBuf::from).filter(|jars| jars.is_dir());
    jars.ok_or_else(|| "KEYWARD_KAFKA_JARS is no directory".to_owned())
}

fn output(command: &mut Command, input: &str) -> String {
    let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    process.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = process.wait_with_output().unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert!(output.status.success(), "{command:?}: {out}{err}");
    out
}

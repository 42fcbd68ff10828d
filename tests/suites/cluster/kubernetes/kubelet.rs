//! Runs the manifest's pods as a kubelet would: each with its own network, host name, volumes and read-only root, as
//! the manifest's user. Names resolve only through a hosts file.

use std::fs::{self, Permissions};
use std::net::Ipv4Addr;
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use keyward_tests::network::Network;
use keyward_tests::server::binary;
use keyward_tests::suite;
use reqwest::blocking::{Client, ClientBuilder};
use tempfile::TempDir;

use super::manifest::{Manifest, list, text};

/// Environment variables set by `deploy/container/Containerfile`.
const IMAGE_VARIABLES: [&str; 2] = ["PATH=/usr/bin", "HOME=/home/keyward"];
/// Number of pod addresses available; none is reused.
const ADDRESSES: usize = 8;

pub(crate) struct Kubelet {
    pub(crate) manifest: Manifest,
    /// The files of the Secret, for pods that start from now on.
    pub(crate) secret: Vec<(&'static str, String)>,
    /// Edits the files of the ConfigMap, as an operator would.
    pub(crate) configure: fn(&str) -> String,
    /// HTTP client for probes, which accept any certificate.
    pub(crate) http: Client,
    pods: Vec<Pod>,
    used: usize,
    network: Network,
    dir: TempDir,
}

#[derive(Default)]
struct Pod {
    process: Option<Child>,
    /// Index of the pod's network namespace.
    namespace: usize,
}

impl Kubelet {
    /// Records a skip and returns `None` if this machine cannot run pods.
    pub(crate) fn new() -> Option<Self> {
        let (network, manifest) = (Network::new(ADDRESSES)?, Manifest::read());
        let replicas = text(&manifest.set()["spec"]["replicas"]).parse().unwrap();
        assert_eq!(manifest.set()["spec"]["podManagementPolicy"], "Parallel");
        let kubelet = Self {
            manifest,
            secret: vec![("seal.key", key(1)), ("cluster.key", key(2))],
            configure: str::to_owned,
            http: client().danger_accept_invalid_certs(true).build().unwrap(),
            pods: (0..replicas).map(|_| Pod::default()).collect(),
            used: 0,
            network,
            dir: tempfile::tempdir().unwrap(),
        };
        kubelet.publish(&[]);
        Some(kubelet)
    }

    pub(crate) fn name(&self, pod: usize) -> String {
        format!("{}-{pod}", text(&self.manifest.set()["metadata"]["name"]))
    }

    pub(crate) fn address(&self, pod: usize) -> Ipv4Addr {
        self.network.address(self.pods[pod].namespace)
    }

    /// Replaces the DNS records. For each pair, the first pod's name resolves to the second pod's address; no other
    /// name resolves.
    pub(crate) fn publish(&self, names: &[(usize, usize)]) {
        let line =
            |(name, at): &(usize, usize)| format!("{} {}\n", self.address(*at), self.manifest.host(&self.name(*name)));
        fs::write(self.dir.path().join("hosts"), names.iter().map(line).collect::<String>()).unwrap();
    }

    /// Makes every pod's name resolve to its own address.
    pub(crate) fn publish_all(&self) {
        self.publish(&(0..self.pods.len()).map(|pod| (pod, pod)).collect::<Vec<_>>());
    }

    /// Starts a pod with a previously unused address.
    pub(crate) fn start(&mut self, pod: usize) {
        self.pods[pod].namespace = self.used;
        self.used += 1;
        let args = self.manifest.command(&self.name(pod)).1;
        let log = fs::OpenOptions::new().create(true).append(true).open(self.log_file(pod)).unwrap();
        let mut command = self.container(pod, &args);
        self.pods[pod].process = Some(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    /// Runs a command in place of the server, on the volume of a pod that is stopped.
    pub(crate) fn run_instead(&self, pod: usize, args: &[&str]) -> Output {
        self.container(pod, &args.iter().map(ToString::to_string).collect::<Vec<_>>()).output().unwrap()
    }

    fn container(&self, pod: usize, args: &[String]) -> Command {
        let (name, security) = (self.name(pod), &self.manifest.pod()["securityContext"]);
        let own = tempfile::tempdir_in(self.dir.path()).unwrap().keep();
        let root = own.join("root");
        for dir in ["etc", "usr/bin", "proc"] {
            fs::create_dir_all(root.join(dir)).unwrap();
        }
        for (file, content) in [("etc/nsswitch.conf", "hosts: files\n"), ("etc/hosts", ""), ("usr/bin/keyward", "")] {
            fs::write(root.join(file), content).unwrap();
        }
        let mut mounts = vec![(binary().to_owned(), "/usr/bin/keyward", true)];
        mounts.push((self.dir.path().join("hosts"), "/etc/hosts", true));
        // The binary under test is not the static one.
        mounts
            .extend(["/lib", "/lib64"].into_iter().filter(|at| Path::new(at).exists()).map(|at| (at.into(), at, true)));
        for mount in list(&self.manifest.container()["volumeMounts"]) {
            let volume = self.volume(pod, text(&mount["name"]), &own);
            mounts.push((volume, text(&mount["mountPath"]), mount["readOnly"] == "true"));
        }
        let mut script = format!("set -e; cd {root:?}; mount --bind . .; cd {root:?}; hostname {name}\n");
        for (source, at, is_read_only) in mounts {
            if source.is_dir() {
                fs::create_dir_all(root.join(&at[1..])).unwrap();
            }
            script += &format!("mount --bind -o {} {source:?} .{at}\n", if is_read_only { "ro" } else { "rw" });
        }
        assert_eq!(self.manifest.container()["securityContext"]["readOnlyRootFilesystem"], "true");
        script += "mount -t proc proc proc; mount -o remount,bind,ro .\n";
        script += r#"exec env -i "$@""#;
        let mut command = self.network.command(self.pods[pod].namespace, Path::new("unshare"));
        command.args(["--mount", "--uts", "sh", "-c", &script, "sh"]).args(self.variables(pod));
        command.args(["/usr/bin/unshare", "--root=.", "--wd=/", "--setuid", text(&security["runAsUser"])]);
        command.args(["--setgid", text(&security["runAsGroup"])]).args(args).stdin(Stdio::null());
        command
    }

    fn variables(&self, pod: usize) -> Vec<String> {
        let own = self.manifest.command(&self.name(pod)).0.into_iter().map(|(name, value)| format!("{name}={value}"));
        IMAGE_VARIABLES.into_iter().map(str::to_owned).chain(own).collect()
    }

    /// Creates the directory of a volume, owned by root and the pod's `fsGroup`.
    fn volume(&self, pod: usize, name: &str, own: &Path) -> PathBuf {
        let group = text(&self.manifest.pod()["securityContext"]["fsGroup"]).parse().unwrap();
        let set_owner_and_mode = |path: &Path, mode| {
            chown(path, Some(0), Some(group)).unwrap();
            fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        };
        let volume = list(&self.manifest.pod()["volumes"]).find(|volume| volume["name"] == name);
        let dir = if volume.is_some() { own.join(name) } else { self.claim(pod) };
        fs::create_dir_all(&dir).unwrap();
        set_owner_and_mode(&dir, 0o2775);
        let Some(volume) = volume else {
            assert_eq!(self.manifest.set()["spec"]["volumeClaimTemplates"][0]["metadata"]["name"], name);
            fs::create_dir_all(dir.join("lost+found")).unwrap();
            return dir;
        };
        let (files, mode) = match (volume["configMap"]["name"].as_str(), volume["secret"]["defaultMode"].as_str()) {
            (Some(map), _) => {
                let files = self.manifest.object("ConfigMap", map)["data"].as_object().unwrap().iter();
                (files.map(|(name, content)| (name.as_str(), (self.configure)(text(content)))).collect(), 0o644)
            }
            (_, Some(mode)) => (self.secret.clone(), mode.parse().unwrap()),
            _ => return dir,
        };
        fs::create_dir(dir.join("..1")).unwrap();
        symlink("..1", dir.join("..data")).unwrap();
        for (name, content) in files {
            fs::write(dir.join("..1").join(name), content).unwrap();
            set_owner_and_mode(&dir.join("..1").join(name), mode);
            symlink(Path::new("..data").join(name), dir.join(name)).unwrap();
        }
        dir
    }

    fn claim(&self, pod: usize) -> PathBuf {
        self.dir.path().join(format!("claim-{pod}"))
    }

    /// Simulates a machine failure: the pod's address drops all traffic, so peers do not even see connections close.
    pub(crate) fn kill(&mut self, pod: usize) {
        self.network.unplug(self.pods[pod].namespace);
        let mut process = self.pods[pod].process.take().unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Stops a pod as `kubectl delete` does. It must exit successfully within its grace period.
    pub(crate) fn delete(&mut self, pod: usize) {
        let grace = Duration::from_secs(text(&self.manifest.pod()["terminationGracePeriodSeconds"]).parse().unwrap());
        let process = self.pods[pod].process.as_mut().unwrap();
        suite::signal(process, "TERM");
        assert!(suite::wait_for("the pod exits", grace, || process.try_wait().unwrap()).0.success());
        self.kill(pod);
    }

    /// Deletes the volume of a pod that is stopped.
    pub(crate) fn lose_volume(&self, pod: usize) {
        fs::remove_dir_all(self.claim(pod)).unwrap();
    }

    /// `kubectl exec POD -- keyward …`, with this token.
    pub(crate) fn exec(&self, pod: usize, token: &str, args: &[&str]) -> Output {
        let security = &self.manifest.pod()["securityContext"];
        let mut command = Command::new("/usr/bin/nsenter");
        command.env_clear().envs(self.variables(pod).iter().filter_map(|pair| pair.split_once('=')));
        let root = self.pods[pod].process.as_ref().unwrap().id().to_string();
        command.env("KEYWARD_TOKEN", token).args(["--target", &root, "--net", "--mount", "--uts", "--root", "--wd"]);
        command.args(["--setuid", text(&security["runAsUser"]), "--setgid", text(&security["runAsGroup"])]);
        command.arg("keyward").args(args).stdin(Stdio::null()).output().unwrap()
    }

    /// Whether a probe of the manifest succeeds.
    pub(crate) fn passes(&self, pod: usize, probe: &str) -> bool {
        let response = self.http.get(self.manifest.probe(probe, self.address(pod))).send();
        response.is_ok_and(|response| response.status().is_success())
    }

    /// Returns the output of all runs of a pod.
    pub(crate) fn log(&self, pod: usize) -> String {
        fs::read_to_string(self.log_file(pod)).unwrap_or_default()
    }

    fn log_file(&self, pod: usize) -> PathBuf {
        self.dir.path().join(format!("log-{pod}"))
    }
}

impl Drop for Kubelet {
    fn drop(&mut self) {
        for pod in 0..self.pods.len() {
            if let Some(mut process) = self.pods[pod].process.take() {
                process.kill().ok();
                process.wait().ok();
            }
            if std::thread::panicking() {
                eprintln!("--- the log of {}\n{}", self.name(pod), self.log(pod));
            }
        }
    }
}

/// The text of a key file.
pub(crate) fn key(byte: u8) -> String {
    base64::Engine::encode(&base64::engine::general_purpose::STANDARD, [byte; 32]) + "\n"
}

pub(crate) fn client() -> ClientBuilder {
    Client::builder().no_proxy().connect_timeout(Duration::from_secs(5)).pool_max_idle_per_host(0)
}

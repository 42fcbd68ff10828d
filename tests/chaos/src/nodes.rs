//! The processes of one cluster: their starts, their ends and their output.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use keyward_tests::cluster::{Cluster, NODE_PORT};
use keyward_tests::disk::Disk;
use keyward_tests::suite;

use crate::fault::Kind;
use crate::invariants::Invariants;
use crate::links::Links;
use crate::preload::{Control, Field, LIBRARY_FAILED, Library};
use crate::schedule::Plan;
use crate::trial::Failure;
use crate::workload::Workload;

/// The size of a disk that can fill up. It covers the reserve of 192 MiB and a node's files.
pub(crate) const DISK_MIB: u64 = 600;
/// The time limit for a graceful stop.
const STOP_MAX: Duration = Duration::from_secs(60);
/// The limit on the delay of flushes while a node starts or stops.
const QUICK_FLUSH_MS: i64 = 50;
/// The limit on lines of a node's output in a violation.
const OUTPUT_LINES_MAX: usize = 12;

/// A cluster with its injectors. All processes are killed on drop.
pub(crate) struct Nodes<'a> {
    pub(crate) links: Links,
    pub(crate) cluster: Cluster,
    /// By node, also if the library is not loaded.
    pub(crate) controls: Vec<Control>,
    /// The nodes that are voters once the cluster has recovered.
    pub(crate) members: Vec<usize>,
    /// The nodes that are being removed or replaced.
    pub(crate) leaving: Vec<usize>,
    pub(crate) replica: Option<usize>,
    /// The nodes that have a reason to stop by themselves.
    pub(crate) may_exit: BTreeSet<usize>,
    /// The tokens of nodes whose join may be incomplete.
    pub(crate) join_tokens: BTreeMap<usize, String>,
    pub(crate) invariants: Invariants,
    plan: &'a Plan,
    library: Option<&'a Library>,
    settings: toml::Table,
    environment: Vec<(String, String)>,
    logs: PathBuf,
    /// A bit for each node whose connections pass its proxies.
    proxied: i64,
}

impl<'a> Nodes<'a> {
    /// Starts the cluster of `plan`, configured for its workloads.
    pub(crate) fn start(
        plan: &'a Plan,
        library: Option<&'a Library>,
        workloads: &[(&str, Box<dyn Workload>)],
        logs: &Path,
    ) -> Result<Self, Failure> {
        let mut nodes = Self {
            links: Links::default(),
            cluster: Cluster::beside_others(),
            controls: Vec::new(),
            members: (0..plan.nodes).collect(),
            leaving: Vec::new(),
            replica: None,
            may_exit: BTreeSet::new(),
            join_tokens: BTreeMap::new(),
            invariants: Invariants::default(),
            plan,
            library,
            // The checks read the audit files as text.
            settings: "audit.compress = false".parse().unwrap(),
            environment: Vec::new(),
            logs: logs.to_owned(),
            proxied: 0,
        };
        nodes.environment.extend(plan.planted.clone().map(|bug| (keyward_planted::VARIABLE.to_owned(), bug)));
        for (_, workload) in workloads {
            merge(&mut nodes.settings, workload.settings());
            nodes.environment.extend(workload.environment());
        }
        for _ in 0..plan.nodes {
            let node = nodes.add();
            nodes.set_proxied(node, true);
        }
        let prepare = |cluster: &Cluster| {
            if plan.snapshots {
                cluster.empty_log();
            }
        };
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| nodes.cluster.form_with(prepare))) {
            // A node that diverges or crashes while it joins is a violation, and not a failure of the harness.
            nodes.check_output()?;
            nodes.reap()?;
            resume_unwind(panic);
        }
        if plan.replica {
            let node = nodes.add();
            nodes.set_proxied(node, true);
            nodes.cluster.join_as_replica(node, "chaos");
            nodes.replica = Some(node);
        }
        Ok(nodes)
    }

    /// Prepares a further node, and returns its number.
    pub(crate) fn add(&mut self) -> usize {
        let plans = |is_wanted: fn(Kind) -> bool| self.plan.kinds().any(is_wanted);
        let number = if plans(|kind| kind == Kind::FullDisk) {
            self.cluster.add_on(Disk::mount(&suite::scratch_dir("disk"), DISK_MIB).unwrap())
        } else {
            self.cluster.add()
        };
        let (control, first_ip) = (Control::new(), self.cluster.nodes[0].ip);
        let node = &mut self.cluster.nodes[number];
        node.configure(|table| merge(table, self.settings.clone()));
        node.environment.clone_from(&self.environment);
        if let Some(older) = &self.plan.older {
            node.binary.clone_from(older);
        }
        if let Some(library) = self.library {
            let data = node.data.parent().unwrap().canonicalize().unwrap().join(node.data.file_name().unwrap());
            node.environment.extend(control.environment(library, &data));
        }
        if plans(Kind::needs_links) {
            control.set(Field::FirstIp, first_ip.to_bits().into());
            control.set(Field::NodePort, NODE_PORT.into());
            control.set(Field::ProxyPort, self.links.add(node.ip).into());
        }
        control.set(Field::Undoing, plans(|kind| kind == Kind::PowerLoss).into());
        self.controls.push(control);
        number
    }

    /// The members, the leaving nodes and the replica.
    pub(crate) fn all(&self) -> Vec<usize> {
        self.members.iter().chain(&self.leaving).chain(&self.replica).copied().collect()
    }

    /// A node with its address.
    pub(crate) fn target(&self, node: usize) -> (usize, String) {
        (node, self.cluster.nodes[node].address.clone())
    }

    /// The nodes that clients send requests to.
    pub(crate) fn targets(&self) -> Vec<(usize, String)> {
        self.members.iter().chain(&self.leaving).map(|node| self.target(*node)).collect()
    }

    pub(crate) fn is_running(&mut self, node: usize) -> bool {
        self.cluster.process(node).is_some()
    }

    /// Starts a node, with a join token if one is given. Returns its output if it does not get ready.
    pub(crate) fn launch(&mut self, node: usize, token: Option<&str>) -> Result<(), String> {
        self.set_proxied(node, true);
        let started = self.with_quick_flushes(node, |cluster| match token {
            Some(token) => cluster.join(node, token),
            None => cluster.try_restart(node),
        });
        started.map_err(|output| {
            self.set_proxied(node, false);
            self.log(node, output.as_bytes());
            last_lines(&output)
        })
    }

    /// Starts a node unless it runs. Only a leaving node may refuse.
    pub(crate) fn restart(&mut self, node: usize) -> Result<(), Failure> {
        if self.is_running(node) {
            return Ok(());
        }
        let started = match (self.launch(node, None), self.join_tokens.get(&node).cloned()) {
            (Err(_), Some(token)) => self.launch(node, Some(&token)),
            (started, _) => started,
        };
        match started {
            Err(output) if !self.leaving.contains(&node) => {
                Err(Failure::Violation("restart", format!("node {node} does not start again: {output}")))
            }
            _ => Ok(()),
        }
    }

    /// Kills those of `nodes` that run, all at once.
    pub(crate) fn kill(&mut self, nodes: &[usize]) -> Result<(), Failure> {
        self.reap()?;
        nodes.iter().for_each(|node| self.set_proxied(*node, false));
        for node in nodes {
            self.cluster.process(*node).into_iter().for_each(|process| process.begin_kill());
        }
        for node in nodes {
            if self.is_running(*node) {
                self.end(*node);
            }
        }
        Ok(())
    }

    /// Stops a node gracefully, if it runs.
    pub(crate) fn stop(&mut self, node: usize) -> Result<(), Failure> {
        let Some(process) = self.cluster.process(node) else { return Ok(()) };
        if process.is_alive() {
            process.signal("TERM");
        }
        self.with_quick_flushes(node, |cluster| {
            suite::try_wait(STOP_MAX, || cluster.process(node).is_none_or(|process| !process.is_alive()).then_some(()))
        });
        match self.end(node) {
            (status, _) if status.success() || self.has_reason_to_exit(node) => Ok(()),
            (status, output) => Err(Failure::Violation(
                "stop",
                format!("node {node} did not stop cleanly within {STOP_MAX:?} ({status}): {output}"),
            )),
        }
    }

    /// Notices the nodes that have ended by themselves.
    pub(crate) fn reap(&mut self) -> Result<(), Failure> {
        for node in self.all() {
            if self.cluster.process(node).is_some_and(|process| !process.is_alive()) {
                let (status, output) = self.end(node);
                if status.code() == Some(LIBRARY_FAILED) {
                    return Err(Failure::Invalid(output));
                }
                // A reason to exit is none to die of a signal.
                if !self.has_reason_to_exit(node) || (status.code().is_none() && !self.invariants.is_damaged(node)) {
                    return Err(Failure::Violation("crash", format!("node {node} ended ({status}): {output}")));
                }
            }
        }
        Ok(())
    }

    /// Moves the output of the running nodes to their files.
    pub(crate) fn save_output(&mut self) {
        for node in 0..self.cluster.nodes.len() {
            if let Some(output) = self.cluster.process(node).map(|process| process.take_output()) {
                self.log(node, &output);
            }
        }
    }

    /// Fails if a node has reported a broken invariant.
    pub(crate) fn check_output(&mut self) -> Result<(), Failure> {
        self.save_output();
        self.invariants.check()
    }

    /// No fault is healed during `work`, so a very slow disk would hold up the round for each of its flushes.
    fn with_quick_flushes<T>(&mut self, node: usize, work: impl FnOnce(&mut Cluster) -> T) -> T {
        let delay = self.controls[node].get(Field::FlushMs);
        self.controls[node].set(Field::FlushMs, delay.min(QUICK_FLUSH_MS));
        let result = work(&mut self.cluster);
        self.controls[node].set(Field::FlushMs, delay);
        result
    }

    fn has_reason_to_exit(&self, node: usize) -> bool {
        self.may_exit.contains(&node) || self.leaving.contains(&node)
    }

    /// Ends the process of a node, and returns its status and its last output.
    fn end(&mut self, node: usize) -> (ExitStatus, String) {
        self.set_proxied(node, false);
        let mut process = self.cluster.take(node);
        let (status, output) = (process.kill(), process.take_output());
        self.log(node, &output);
        self.log(node, format!("--- the process ended: {status}\n").as_bytes());
        (status, last_lines(&String::from_utf8_lossy(&output)))
    }

    fn set_proxied(&mut self, node: usize, is_proxied: bool) {
        self.proxied = (self.proxied & !(1 << node)) | (i64::from(is_proxied) << node);
        self.controls.iter().for_each(|control| control.set(Field::Proxied, self.proxied));
    }

    /// Ignores errors, because it also runs during a panic.
    fn log(&mut self, node: usize, output: &[u8]) {
        self.invariants.read(node, &String::from_utf8_lossy(output));
        let file = File::options().create(true).append(true).open(self.logs.join(format!("node{node}.log")));
        file.and_then(|mut file| file.write_all(output)).ok();
    }
}

impl Drop for Nodes<'_> {
    fn drop(&mut self) {
        self.save_output();
    }
}

/// Adds the settings of `more` to `table`, also within sections.
fn merge(table: &mut toml::Table, more: toml::Table) {
    for (key, value) in more {
        match (table.get_mut(&key), value) {
            (Some(toml::Value::Table(section)), toml::Value::Table(more)) => merge(section, more),
            (Some(toml::Value::Array(items)), toml::Value::Array(more)) => items.extend(more),
            (_, value) => drop(table.insert(key, value)),
        }
    }
}

fn last_lines(output: &str) -> String {
    let lines: Vec<_> = output.lines().collect();
    lines[lines.len().saturating_sub(OUTPUT_LINES_MAX)..].iter().flat_map(|line| ["\n", *line]).collect()
}

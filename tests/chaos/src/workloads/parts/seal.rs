//! The keys that open a cluster. They are in files, so that workloads need not know which of them changed the seal.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;

use crate::workload::Context;

/// The key files of the nodes, and the recovery shares. One share is enough to open the cluster.
#[derive(Default)]
pub(crate) struct Keys {
    /// The directories of the members' key files.
    members: Vec<PathBuf>,
    /// Those of all nodes that ever ran.
    all: Vec<PathBuf>,
    /// A file with one line for each share that was ever issued.
    shares: PathBuf,
}

impl Keys {
    pub(crate) fn of(context: &Context<'_>) -> Self {
        let directory = |node: usize| context.data(node).join("seal");
        Self {
            members: context.members.iter().copied().map(directory).collect(),
            all: (0..context.cluster.nodes.len()).map(directory).collect(),
            shares: context.cluster.folder().join("recovery-shares"),
        }
    }

    pub(crate) fn add_share(&self, share: &str) {
        let mut file = File::options().create(true).append(true).open(&self.shares).unwrap();
        file.write_all(format!("{share}\n").as_bytes()).unwrap();
    }

    /// Returns the name of a seal, and the keys that may open it now, the most likely one first.
    pub(crate) fn present(&self) -> (&'static str, Vec<String>) {
        let shares = self.shares();
        if shares.is_empty() { ("keyfile", self.key_files()) } else { ("recovery", shares) }
    }

    /// The content of each member's key file.
    pub(crate) fn key_files(&self) -> Vec<String> {
        self.members.iter().filter_map(|directory| read(&directory.join("key"))).collect()
    }

    /// Every key that has ever opened the cluster, the newest first.
    pub(crate) fn ever(&self) -> Vec<String> {
        let files = self.all.iter().filter_map(|directory| fs::read_dir(directory).ok()).flatten().flatten();
        let mut files: Vec<_> =
            files.filter_map(|file| Some((file.metadata().ok()?.modified().ok()?, file.path()))).collect();
        files.sort();
        self.shares().into_iter().chain(files.iter().rev().filter_map(|(_, path)| read(path))).collect()
    }

    fn shares(&self) -> Vec<String> {
        fs::read_to_string(&self.shares).unwrap_or_default().lines().rev().map(str::to_owned).collect()
    }
}

fn read(file: &std::path::Path) -> Option<String> {
    Some(fs::read_to_string(file).ok()?.trim().to_owned()).filter(|key| !key.is_empty())
}

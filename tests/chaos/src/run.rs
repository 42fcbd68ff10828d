//! A run: clusters until the time is over or one fails, the folder of the run, and its verdict.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use keyward_tests::server::binary;
use serde::de::DeserializeOwned;

use crate::fault::{KINDS, Kind};
use crate::machine::Machine;
use crate::report::{self, clock};
use crate::schedule::{Plan, Planner, Selection};
use crate::summary::{Summary, Verdict};
use crate::timeline::Timeline;
use crate::trial::{self, RoundResult, Setting, Trial};
use crate::{shrink, workloads};

/// The rounds that a cluster gets even if the time is over, so that its oracles have enough to judge.
const ROUNDS_MIN: usize = 4;
/// The limit on the time by which a run is extended until all that was asked for has had its turn.
const OVERTIME_MAX: Duration = Duration::from_secs(20 * 60);
/// The limit on clusters that run after the time is over because an oracle has judged too few cases.
const REPEATS_MAX: usize = 4;
/// The number of clusters that passed whose folders are kept.
const FOLDERS_KEPT: usize = 2;
/// The number of times that a smaller plan is tried, because timing decides whether a failure shows.
const SHRINK_TRIES: usize = 2;

const SUMMARY: &str = "run.json";
const SCHEDULE: &str = "schedule.jsonl";
const FAILING: &str = "failing.json";
const SHRUNK: &str = "shrunk.json";

/// The settings of a run and of a replay.
pub struct Options<'a> {
    /// The folder of the run. It must be new or empty.
    pub folder: PathBuf,
    /// The number of clusters at a time.
    pub jobs: usize,
    /// The time limit for shrinking.
    pub shrink: Duration,
    /// Ends the run once it is set.
    pub interrupted: &'a AtomicBool,
    /// Gets each line of progress.
    pub print: &'a (dyn Fn(&str) + Sync),
}

/// The faults and workloads that the user chose.
#[derive(Default)]
pub struct Choice {
    /// Names of faults, `all` or `none`. They must run. If empty, all that can run are used.
    pub faults: Vec<String>,
    /// Names of workloads, or `all`; otherwise as `faults`.
    pub workloads: Vec<String>,
    /// Names of faults and workloads to leave out.
    pub without: Vec<String>,
    /// The binaries of older releases.
    pub older: Vec<PathBuf>,
    /// As in [`Selection`].
    pub nodes: Option<usize>,
    /// As in [`Plan`].
    pub replica: bool,
    /// As in [`Plan`].
    pub lying_disks: bool,
    /// As in [`Plan`].
    pub planted: Option<String>,
    /// As in [`Plan`].
    pub load: Option<u32>,
    /// The least number of histories.
    pub histories: u64,
}

/// The source of a run's plans.
enum Plans {
    Drawn { planner: Box<Planner>, duration: Duration, histories: u64, repeats: usize },
    Given(VecDeque<Plan>),
}

/// The state that the jobs of a run share.
struct Progress {
    plans: Plans,
    summary: Summary,
    /// The faults and workloads that must have their turn.
    required: Vec<&'static str>,
    timeline: Timeline,
    /// The first cluster that failed, or else the last one.
    shown: Option<Trial>,
    folders: VecDeque<PathBuf>,
}

/// Runs the schedule of `seed` for `duration`, and until `choice` has its histories and all that it names has had its turn.
///
/// # Errors
/// The choice is wrong, or the folder cannot be used.
pub fn run(seed: u64, duration: Duration, choice: &Choice, options: &Options<'_>) -> Result<Summary, String> {
    let machine = Machine::probe(choice.older.clone());
    let mut summary = Summary { seed, ..Summary::default() };
    let (selection, required) = select(choice, &machine, &mut summary)?;
    let planner = Box::new(Planner::new(seed, selection));
    let plans = Plans::Drawn { planner, duration, histories: choice.histories, repeats: 0 };
    carry_out(plans, summary, required, &machine, options)
}

/// Runs the plans of an earlier run again, `times` times: the smallest failing one, or else all.
///
/// With `whole`, a failing plan is used as it was before shrinking.
///
/// # Errors
/// A folder cannot be used.
pub fn replay(earlier: &Path, whole: bool, times: usize, options: &Options<'_>) -> Result<Summary, String> {
    let names = [SHRUNK, FAILING].into_iter().skip(whole.into());
    let plans: Vec<Plan> = match names.map(|name| earlier.join(name)).find(|path| path.exists()) {
        Some(path) => vec![parse(&path, &read(&path)?)?],
        None => {
            let path = earlier.join(SCHEDULE);
            read(&path)?.lines().map(|line| parse(&path, line)).collect::<Result<_, _>>()?
        }
    };
    let repeated = plans.iter().cycle().take(times.saturating_mul(plans.len())).cloned();
    let plans = repeated.zip(1..).map(|(plan, cluster)| Plan { cluster, ..plan }).collect();
    let summary = Summary { seed: summary_of(earlier)?.seed, ..Summary::default() };
    carry_out(Plans::Given(plans), summary, Vec::new(), &Machine::probe(Vec::new()), options)
}

/// Reads the summary in the folder of a run.
///
/// # Errors
/// It is missing or unreadable.
pub fn summary_of(folder: &Path) -> Result<Summary, String> {
    let path = folder.join(SUMMARY);
    parse(&path, &read(&path)?)
}

/// Returns the selection, and the names in it that were asked for. Notes in `summary` what cannot run.
fn select(choice: &Choice, machine: &Machine, summary: &mut Summary) -> Result<(Selection, Vec<&'static str>), String> {
    let faults = KINDS.map(|(_, name, _)| name);
    let names: Vec<_> = workloads::ALL.iter().map(|entry| entry.name).collect();
    for (given, known) in [
        (&choice.faults, [&faults[..], &["all", "none"]].concat()),
        (&choice.workloads, [&names[..], &["all"]].concat()),
        (&choice.without, [&faults[..], &names[..]].concat()),
    ] {
        if let Some(wrong) = given.iter().find(|name| !known.contains(&name.as_str())) {
            return Err(format!("`{wrong}` is none of {}", known.join(", ")));
        }
    }
    if choice.nodes == Some(2) {
        return Err("two nodes cannot lose one: choose 1, or 3 and more".to_owned());
    }
    let mut required = Vec::new();
    let mut admit = |name: &'static str, given: &[String], probe: &dyn Fn() -> Result<(), String>| {
        let is_named = given.iter().any(|given| given == name || given == "all");
        if !(is_named || given.is_empty()) || choice.without.iter().any(|other| other == name) {
            return false;
        }
        required.extend(is_named.then_some(name));
        let Err(reason) = probe() else { return true };
        summary.invalid.extend(is_named.then(|| format!("{name} was asked for and cannot run: {reason}")));
        summary.unavailable.insert(name.to_owned(), reason);
        false
    };
    let workloads: Vec<_> =
        workloads::ALL.iter().filter(|entry| admit(entry.name, &choice.workloads, &entry.probe)).collect();
    let supports = |kind| match kind {
        Kind::Service if workloads.iter().all(|entry| entry.services.is_empty()) => {
            Err("needs a workload with an outside service".to_owned())
        }
        _ if choice.nodes == Some(1) && kind.needs_peers() => Err("needs more than one node".to_owned()),
        Kind::Upgrade if !workloads.iter().any(|entry| entry.name == "kv") => Err("needs the workload kv".to_owned()),
        _ => machine.supports(kind),
    };
    let admitted = KINDS.into_iter().filter(|(kind, name, _)| admit(name, &choice.faults, &|| supports(*kind)));
    let faults: Vec<_> = admitted.map(|(kind, ..)| kind).collect();
    summary.invalid.extend(workloads.is_empty().then(|| "no workload is left".to_owned()));
    summary.faults = faults.iter().map(|kind| (kind.name().to_owned(), 0)).collect();
    summary.workloads = workloads.iter().map(|entry| (entry.name.to_owned(), 0)).collect();
    let Choice { nodes, replica, lying_disks, load, .. } = *choice;
    let (older, planted) = (machine.older.clone(), choice.planted.clone());
    Ok((Selection { faults, workloads, older, nodes, replica, lying_disks, planted, load }, required))
}

fn carry_out(
    plans: Plans,
    mut summary: Summary,
    required: Vec<&'static str>,
    machine: &Machine,
    options: &Options<'_>,
) -> Result<Summary, String> {
    let Options { folder, print, .. } = options;
    let failed = |error: std::io::Error| format!("{}: {error}", folder.display());
    fs::create_dir_all(folder).map_err(failed)?;
    if fs::read_dir(folder).map_err(failed)?.next().is_some() {
        return Err(format!("{} is not empty: remove it, or choose another folder with --out", folder.display()));
    }
    binary().clone_into(&mut summary.binary);
    print(&format!("seed {}, binary {}, folder {}", summary.seed, binary().display(), folder.display()));
    summary.unavailable.iter().for_each(|(name, reason)| print(&format!("{name} is left out: {reason}")));
    let setting = Setting { machine, origin: Instant::now(), interrupted: options.interrupted };
    let timeline = Timeline { start: Some(0), ..Timeline::default() };
    let progress = Progress { plans, summary, required, timeline, shown: None, folders: VecDeque::new() };
    progress.save(folder, None);
    let progress = Mutex::new(progress);
    std::thread::scope(|scope| {
        for _ in 0..options.jobs {
            scope.spawn(|| job(&progress, setting, options));
        }
    });
    let mut progress = progress.into_inner().unwrap();
    progress.summary.seconds = setting.origin.elapsed().as_secs();
    progress.summary.conclude(&progress.required, options.interrupted.load(Ordering::Relaxed));
    progress.save(folder, None);
    for violation in &progress.summary.violations {
        print(&format!("VIOLATION of {} ({}): {}", violation.oracle, violation.workload, violation.text));
    }
    if let Some(trial) = progress.shown.as_ref().filter(|_| progress.summary.has_failed()) {
        write(&folder.join(FAILING), &trial.plan);
        if let Some(small) = shrink_failure(trial, setting, options) {
            write(&folder.join(SHRUNK), &small);
            progress.save(folder, Some(&small));
        }
    }
    print_verdict(&progress.summary, options);
    Ok(progress.summary)
}

/// Runs one cluster after another.
fn job(progress: &Mutex<Progress>, setting: Setting<'_>, options: &Options<'_>) {
    let next = || progress.lock().unwrap().next_plan(setting);
    while let Some(plan) = next() {
        let release = plan.older.as_ref().map_or(String::new(), |older| format!(" of {}", older.display()));
        let (time, workloads) = (clock(setting.origin.elapsed().as_secs()), plan.workloads.join(", "));
        (options.print)(&format!("{time:>7}  cluster {}: {} nodes{release}; {workloads}", plan.cluster, plan.nodes));
        let (folder, mut rounds) = (options.folder.join(format!("cluster-{}", plan.cluster)), 0);
        let mut on_round = |result: &RoundResult<'_>| {
            rounds += 1;
            (options.print)(&describe(result, setting));
            let mut progress = progress.lock().unwrap();
            progress.summary.add_round(result);
            progress.timeline.add(result.calls, result.spans);
            let rest = Plan { rounds: plan.rounds[rounds..].to_vec(), ..Plan::default() };
            let is_awaited = |name: &str| rest.kinds().any(|kind| kind.name() == name);
            !progress.summary.has_failed() && (rounds < ROUNDS_MIN || progress.has_time(setting, is_awaited))
        };
        let mut trial = trial::run(&plan, setting, &folder, &mut on_round);
        // On a busy machine an election can interrupt the setup, whose requests cannot all be repeated.
        if let Some(reason) = trial.invalid.clone().filter(|_| trial.plan.rounds.is_empty()) {
            (options.print)(&format!("the setup is tried once more: {reason}"));
            progress.lock().unwrap().summary.failed_setups.push(reason);
            fs::rename(&folder, folder.with_extension("setup")).ok();
            trial = trial::run(&plan, setting, &folder, &mut on_round);
        }
        let mut progress = progress.lock().unwrap();
        progress.summary.seconds = setting.origin.elapsed().as_secs();
        progress.add(trial, folder, &options.folder);
    }
}

impl Plans {
    fn next(&mut self, summary: &Summary, is_over: bool) -> Option<Plan> {
        match self {
            // A fault can hold up a workload for all of its turn, and more so on a busy machine.
            Self::Drawn { planner, repeats, .. } if is_over => {
                let idle = summary.idle_workloads();
                (!idle.is_empty() && *repeats < REPEATS_MAX).then(|| {
                    *repeats += 1;
                    planner.repeat(&idle);
                    planner.plan()
                })
            }
            Self::Drawn { planner, .. } => Some(planner.plan()),
            Self::Given(plans) => plans.pop_front(),
        }
    }
}

impl Progress {
    fn next_plan(&mut self, setting: Setting<'_>) -> Option<Plan> {
        if self.summary.has_failed() || setting.interrupted.load(Ordering::Relaxed) {
            return None;
        }
        let is_over = self.summary.clusters > 0 && !self.has_time(setting, |_| true);
        self.plans.next(&self.summary, is_over)
    }

    /// Whether time or histories are left, or overtime for a required name of which `is_ahead` holds.
    fn has_time(&self, setting: Setting<'_>, is_ahead: impl Fn(&str) -> bool) -> bool {
        let Plans::Drawn { duration, histories, .. } = self.plans else { return true };
        if self.summary.histories < histories {
            return true;
        }
        setting.origin.elapsed().checked_sub(duration).is_none_or(|overtime| {
            overtime < OVERTIME_MAX
                && self.summary.not_reached().any(|name| self.required.contains(&name) && is_ahead(name))
        })
    }

    fn add(&mut self, trial: Trial, own_folder: PathBuf, folder: &Path) {
        trial::append(&folder.join(SCHEDULE), &[&trial.plan]);
        if trial.violations.is_empty() && trial.invalid.is_none() {
            self.folders.push_back(own_folder);
        }
        if self.folders.len() > FOLDERS_KEPT {
            self.folders.pop_front().and_then(|oldest| fs::remove_dir_all(oldest).ok());
        }
        let is_first_violation = self.summary.violations.is_empty() && !trial.violations.is_empty();
        let is_shown = is_first_violation || !self.summary.has_failed();
        self.summary.add_trial(&trial);
        if is_shown {
            self.shown = Some(trial);
        }
        self.save(folder, None);
    }

    fn save(&self, folder: &Path, shrunk: Option<&Plan>) {
        write(&folder.join(SUMMARY), &self.summary);
        let page = report::page(&self.summary, &self.timeline, self.shown.as_ref(), shrunk, folder);
        fs::write(folder.join("report.html"), page).unwrap();
    }
}

/// Returns a smaller plan with the same violation, and leaves the files of its last failure in the folder `shrunk`.
fn shrink_failure(failed: &Trial, setting: Setting<'_>, options: &Options<'_>) -> Option<Plan> {
    let (first, start) = (failed.violations.first()?, Instant::now());
    let (scratch, kept) = (options.folder.join("shrinking"), options.folder.join("shrunk"));
    let small = shrink::shrink(failed.plan.clone(), &first.workload, |plan| {
        for _ in 0..SHRINK_TRIES {
            if start.elapsed() >= options.shrink || options.interrupted.load(Ordering::Relaxed) {
                return None;
            }
            let violations = trial::run(plan, setting, &scratch, &mut |_| true).violations;
            let fails = violations.iter().any(|other| other.workload == first.workload && other.oracle == first.oracle);
            let outcome = if fails { "fails" } else { "does not fail in the same way" };
            (options.print)(&format!("shrinking: {} {outcome}", report::size_of(plan)));
            if fails {
                fs::remove_dir_all(&kept).ok();
                fs::rename(&scratch, &kept).unwrap();
                return Some(true);
            }
            fs::remove_dir_all(&scratch).ok();
        }
        Some(false)
    });
    (small != failed.plan).then_some(small)
}

fn describe(result: &RoundResult<'_>, setting: Setting<'_>) -> String {
    let mut requests = [0; 3];
    result.calls.iter().for_each(|call| requests[call.outcome as usize] += 1);
    let [answered, failed, unknown] = requests;
    let recovery = result.recovery.map_or("no recovery".to_owned(), |time| format!("{:.1} s", time.as_secs_f64()));
    let faults: Vec<_> = result.spans.iter().map(|span| span.text.as_str()).collect();
    format!(
        "{:>7}  round {:<4} {answered:>5} answered {failed:>4} failed {unknown:>3} unknown  recovery {recovery:>6}  {}",
        clock(setting.origin.elapsed().as_secs()),
        result.round.round,
        faults.join("; ")
    )
}

fn print_verdict(summary: &Summary, options: &Options<'_>) {
    let (print, folder) = (options.print, options.folder.display());
    summary.invalid.iter().for_each(|reason| print(&format!("INVALID: {reason}")));
    let missed: Vec<_> = summary.not_reached().collect();
    if summary.verdict == Verdict::Passed && !missed.is_empty() {
        print(&format!("not reached in this time: {}", missed.join(", ")));
    }
    let (faults, requests) = (summary.faults.values().sum::<u64>(), summary.requests.iter().sum::<u64>());
    print(&format!(
        "{}: {} histories, {faults} faults and {requests} requests in {}; see {folder}/report.html",
        summary.verdict.name(),
        summary.histories,
        clock(summary.seconds)
    ));
    if summary.verdict == Verdict::Violation {
        print(&format!("to run it again: keyward-chaos replay {folder}"));
    }
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

fn parse<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| format!("{}: {error}", path.display()))
}

fn write(path: &Path, value: &impl serde::Serialize) {
    fs::write(path, serde_json::to_string_pretty(value).unwrap() + "\n").unwrap();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::Activity;

    /// Returns the workloads of the clusters that follow the end of the time, if `password-retired` has `judged` cases.
    fn overtime(judged: u64) -> Vec<Vec<String>> {
        let selection =
            Selection { faults: vec![Kind::Kill], workloads: workloads::ALL.iter().collect(), ..Selection::default() };
        let planner = Box::new(Planner::new(7, selection));
        let oracles = [("rotations: password-retired".to_owned(), Activity { judged, least: 1 })].into();
        let summary = Summary { oracles, ..Summary::default() };
        let mut plans = Plans::Drawn { planner, duration: Duration::ZERO, histories: 0, repeats: 0 };
        std::iter::from_fn(|| plans.next(&summary, true)).map(|plan| plan.workloads).collect()
    }

    #[test]
    fn a_workload_with_too_few_cases_gets_a_few_more_turns() {
        assert_eq!(overtime(0), [["kv", "rotations", "audit", "canary"]; REPEATS_MAX]);
        assert!(overtime(1).is_empty());
    }
}

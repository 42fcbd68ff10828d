//! The command line of `keyward-chaos`.

#![expect(clippy::print_stdout, reason = "a command-line tool")]

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use keyward_chaos::{differential, workloads};

/// Runs workloads on Keyward clusters while it injects faults.
///
/// Exit codes: 0 passed, 1 violation, 2 wrong arguments, 3 invalid run, 130 interrupted.
#[derive(Parser)]
#[command(name = "keyward-chaos", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List the faults and workloads, and whether they can run on this machine
    List,
    /// Send the same random calls to the build and to a real Vault, and compare the answers
    Differential(differential::Arguments),
}

fn main() -> ExitCode {
    match Arguments::parse().command {
        Command::List => list(),
        Command::Differential(arguments) => differential::main(&arguments),
    }
}

fn list() -> ExitCode {
    for entry in workloads::ALL {
        println!("{}: {}", entry.name, entry.about);
    }
    ExitCode::SUCCESS
}

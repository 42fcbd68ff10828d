//! Compiles SQLite with Keyward's options, from the source that `libsqlite3-sys` ships.
//!
//! `libsqlite3-sys` takes options only from the environment, which a package cannot set for `cargo install --git`.
//! It also reveals the location of its source only if it compiles a default copy, which is then never linked.
//! `tests/storage/build.rs` checks that the options took effect.

use std::env;
use std::error::Error;
use std::path::Path;

/// Extensions that are not listed (full-text search, r-trees, soundex) and URI file names are off.
const OPTIONS: &[&str] = &[
    // As in the default build of `libsqlite3-sys`.
    "SQLITE_CORE",
    "SQLITE_THREADSAFE=1",
    "SQLITE_DEFAULT_FOREIGN_KEYS=1",
    "SQLITE_ENABLE_API_ARMOR",
    "SQLITE_ENABLE_COLUMN_METADATA",
    "SQLITE_ENABLE_DBSTAT_VTAB",
    "SQLITE_ENABLE_STAT4",
    "HAVE_ISNAN",
    "HAVE_LOCALTIME_R",
    "HAVE_USLEEP=1",
    // Overwrite deleted rows. `src/scrub.rs` needs the page table to overwrite the copies that SQLite leaves behind.
    "SQLITE_SECURE_DELETE",
    "SQLITE_ENABLE_DBPAGE_VTAB",
    // Hardening.
    "SQLITE_DEFAULT_FILE_PERMISSIONS=0600",
    "SQLITE_DQS=0",
    "SQLITE_OMIT_DEPRECATED",
    "SQLITE_OMIT_LOAD_EXTENSION",
    "SQLITE_OMIT_SHARED_CACHE",
    "SQLITE_TRUSTED_SCHEMA=0",
    "SQLITE_USE_URI=0",
    // Without the global locks of memory statistics and `SQLITE_ENABLE_MEMORY_MANAGEMENT`, two readers are 2.7 times
    // as fast.
    "SQLITE_DEFAULT_MEMSTATUS=0",
    // Each split of a page otherwise allocates its scratch space.
    "SQLITE_USE_ALLOCA",
    // Unlike fsync, fdatasync does not commit the file system's journal for a changed timestamp at each checkpoint.
    "HAVE_FDATASYNC=1",
    // `synchronous = NORMAL`, which `src/connect.rs` also sets.
    "SQLITE_DEFAULT_WAL_SYNCHRONOUS=1",
];

fn main() -> Result<(), Box<dyn Error>> {
    let directory = env::var_os("DEP_SQLITE3_INCLUDE")
        .ok_or("Keyward cannot use the system's SQLite: unset LIBSQLITE3_SYS_USE_PKG_CONFIG")?;
    let source = Path::new(&directory).join("sqlite3.c");
    println!("cargo::rerun-if-changed={}", source.display());

    let mut build = cc::Build::new();
    for option in OPTIONS {
        build.flag(format!("-D{option}"));
    }
    // The linker must take all of this library, so it has no reason to take the default copy. If it did, the link
    // would fail with duplicate symbols.
    build.link_lib_modifier("+whole-archive");
    build.file(source).warnings(false).debug(false).try_compile("keyward_sqlite3")?;
    Ok(())
}

//! Refuses SQL that could have different effects on different members, never end, or make the store's own work fail.

use rusqlite::config::DbConfig;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Error, limits::Limit, params_from_iter};
use std::cell::RefCell;
use std::collections::BTreeSet;

/// The limit of a request, in thousands of SQLite's instructions. Unlike a time, it is reached on all members or on none.
const KILOSTEPS_MAX: u32 = 50_000;

/// The longest value, and the longest result.
pub(crate) const BYTES_MAX: usize = 16 << 20;

const VARIES: &str = "may differ between members; pass the value as a parameter";

/// These pragmas only read the schema, or change what is stored in the database. `ALTER TABLE` uses `quick_check`.
const PRAGMAS: &str =
    "table_info table_xinfo index_list index_info index_xinfo foreign_key_list user_version";

thread_local! {
    /// `Some` while this thread runs a client's SQL, and not the store's own.
    static CLIENT: RefCell<Option<Seen>> = const { RefCell::new(None) };
}

/// The effects of a client's SQL that SQLite's hooks have reported.
#[derive(Default)]
struct Seen {
    kilosteps: u32,
    /// The tables that were created or altered.
    defined: BTreeSet<String>,
    /// The tables that got a row with the highest id.
    filled: BTreeSet<String>,
}

fn note<T>(change: impl FnOnce(&mut Seen) -> T) -> Option<T> {
    CLIENT.with_borrow_mut(|seen| seen.as_mut().map(change))
}

/// Installs the guards that reads need.
pub(crate) fn limit(connection: &mut Connection) -> rusqlite::Result<()> {
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, BYTES_MAX as i32)?;
    // Otherwise an unknown "name" is a string, and a later column with that name silently breaks the indices that have it.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DDL, false)?;
    connection.authorizer(Some(|it: AuthContext<'_>| {
        note(|seen| authorize(it, seen)).unwrap_or(Authorization::Allow)
    }))?;
    let count = |seen: &mut Seen| {
        seen.kilosteps += 1;
        seen.kilosteps > KILOSTEPS_MAX
    };
    connection.progress_handler(1000, Some(move || note(count) == Some(true)))
}

/// Refuses the notes, everything that belongs to one connection or to another file, and the layout of this member's file.
fn authorize(context: AuthContext<'_>, seen: &mut Seen) -> Authorization {
    use AuthAction::*;
    let is_allowed = match context.action {
        action
            if format!("{action:?}")
                .to_lowercase()
                .contains("\"quorate_notes\"") =>
        {
            false
        }
        Read {
            table_name: "sqlite_master",
            column_name: "rootpage",
        } => return Authorization::Ignore,
        // `ALTER TABLE` looks at the temporary schema, which is empty.
        Read {
            table_name: "sqlite_temp_master",
            ..
        }
        | Update {
            table_name: "sqlite_temp_master",
            ..
        } => true,
        _ if context.database_name == Some("temp") => false,
        Read {
            table_name: "dbstat",
            ..
        }
        | Function {
            function_name: "fts3_tokenizer",
        } => false,
        Transaction { .. }
        | Savepoint { .. }
        | Attach { .. }
        | Analyze { .. }
        | CreateVtable { .. } => false,
        Pragma {
            pragma_name: "quick_check",
            pragma_value: Some(table),
        } => seen.defined.contains(table),
        Pragma { pragma_name, .. } => PRAGMAS
            .split(' ')
            .any(|it| it.eq_ignore_ascii_case(pragma_name)),
        CreateTable { table_name } | AlterTable { table_name, .. } => {
            seen.defined.insert(table_name.to_owned());
            true
        }
        _ => true,
    };
    if is_allowed {
        Authorization::Allow
    } else {
        Authorization::Deny
    }
}

/// Installs the guards that writes need besides.
pub(crate) fn forbid_varying(connection: &mut Connection) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8;
    let varying = "random randomblob current_date current_time current_timestamp changes total_changes last_insert_rowid";
    for name in varying.split(' ') {
        connection.create_scalar_function(name, -1, flags, move |_| Err::<i64, _>(varies(name)))?;
    }
    for name in "date time datetime julianday unixepoch strftime timediff".split(' ') {
        // This connection still has SQLite's own function.
        let (plain, flags) = (
            Connection::open_in_memory()?,
            flags | FunctionFlags::SQLITE_DETERMINISTIC,
        );
        connection.create_scalar_function(name, -1, flags, move |call| date(&plain, name, call))?;
    }
    connection.update_hook(Some(|_, _: &str, table: &str, id| {
        if id == i64::MAX {
            note(|seen| seen.filled.insert(table.to_owned()));
        }
    }))
}

fn varies(function: &str) -> Error {
    Error::UserFunctionError(format!("{function}() {VARIES}").into())
}

/// Calls a date function, unless it would read the clock or the time zone.
fn date(plain: &Connection, name: &str, call: &Context<'_>) -> rusqlite::Result<Value> {
    let arguments = Vec::from_iter((0..call.len()).map(|at| call.get_raw(at)));
    let is_any = |value: &ValueRef<'_>, words: &[&str]| {
        // SQLite reads a text or a blob up to its first zero.
        let text = value
            .as_bytes()
            .unwrap_or_default()
            .split(|byte| *byte == 0)
            .next();
        words
            .iter()
            .any(|word| text.is_some_and(|text| text.eq_ignore_ascii_case(word.as_bytes())))
    };
    let mut times = arguments
        .iter()
        .skip(usize::from(name == "strftime"))
        .take(1 + usize::from(name == "timediff"))
        .peekable();
    let reads_clock =
        times.peek().is_none() || times.any(|it| is_any(it, &["now", "subsec", "subsecond"]));
    if reads_clock || arguments.iter().any(|it| is_any(it, &["localtime", "utc"])) {
        return Err(varies(name));
    }
    let sql = format!("SELECT {name}({})", vec!["?"; arguments.len()].join(", "));
    let arguments = params_from_iter(arguments);
    plain
        .prepare_cached(&sql)?
        .query_row(arguments, |row| row.get(0))
}

/// Runs a client's SQL under the guards. If it must be refused, the result is an error, and the caller undoes its effects.
pub(crate) fn run<T>(
    connection: &Connection,
    sql: impl FnOnce() -> rusqlite::Result<T>,
) -> rusqlite::Result<T> {
    // Load the schema first. Only some members have it cached, so loading it must not count towards the limit.
    connection.execute_batch("SELECT 1 FROM quorate_notes LIMIT 0")?;
    CLIENT.set(Some(Seen::default()));
    let result = sql();
    let seen = CLIENT.take().unwrap_or_default();
    // After the highest id SQLite picks ids at random, so even an error could differ between members.
    let has_autoincrement = |table: &String| {
        connection
            .column_metadata(None, table.as_str(), "rowid")
            .is_ok_and(|it| it.4)
    };
    match result {
        Err(error) if !crate::sql::is_mistake(&error) => Err(error),
        _ if !seen.filled.is_empty()
            && (result.is_err() || !seen.filled.iter().all(has_autoincrement)) =>
        {
            Err(refusal(
                "the highest row id needs AUTOINCREMENT, and a request that succeeds",
            ))
        }
        _ if seen.kilosteps > KILOSTEPS_MAX => Err(refusal(&format!(
            "the request takes more than {KILOSTEPS_MAX}000 steps"
        ))),
        Ok(done) => seen
            .defined
            .iter()
            .try_for_each(|table| check_table(connection, table))
            .map(|()| done),
        error => error,
    }
}

pub(crate) fn refusal(why: &str) -> Error {
    Error::UserFunctionError(why.into())
}

/// Refuses a definition with which a later commit of the store could fail, or no row could use a default.
fn check_table(connection: &Connection, table: &str) -> rusqlite::Result<()> {
    let unusable = "SELECT 1 FROM sqlite_schema WHERE name = ?1 AND sql LIKE '%deferrable%initially%deferred%'
                    UNION SELECT 1 FROM pragma_foreign_key_list(?1) WHERE \"table\" LIKE 'quorate_notes'";
    if connection.prepare(unusable)?.exists([table])? {
        return Err(refusal(
            "a foreign key may not be deferred, or refer to the notes",
        ));
    }
    let mut defaults = connection
        .prepare("SELECT dflt_value FROM pragma_table_info(?) WHERE dflt_value NOT NULL")?;
    for default in defaults.query_map([table], |row| row.get::<_, String>(0))? {
        match connection.query_row(&format!("SELECT {}", default?), [], |_| Ok(())) {
            Err(error) if error.to_string().contains(VARIES) => return Err(error),
            // A default may also be a bare word, which is no expression.
            _ => {}
        }
    }
    Ok(())
}

//! The command line that this process was started with, for messages and to run a command again.

use clap::Command;
use std::path::Path;

/// The program's name, for messages.
pub(crate) fn program() -> String {
    let path = std::env::args_os().next().unwrap_or_default();
    let name = Path::new(&path).file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// The command line `words` without the options of its command `known`, which the caller writes anew.
///
/// What remains is the program as it was called, and options that are its own: they may decide what the protocol is.
pub(crate) fn without_options(words: impl IntoIterator<Item = String>, known: &Command) -> String {
    let mut words = words.into_iter();
    let before = words.by_ref().take_while(|word| word != known.get_name());
    let mut line: Vec<String> = before.map(|word| quoted(&word)).collect();
    line.push(known.get_name().to_owned());
    while let Some(word) = words.next() {
        let (name, has_value) = match word.split_once('=') {
            Some((name, _)) => (name, true),
            None => (word.as_str(), false),
        };
        let mut options = known.get_arguments();
        let name = name.strip_prefix("--");
        match options.find(|option| name.is_some() && option.get_long() == name) {
            Some(option) if option.get_action().takes_values() && !has_value => {
                words.next();
            }
            Some(_) => {}
            None => line.push(quoted(&word)),
        }
    }
    line.join(" ")
}

/// `word`, quoted for a shell if necessary.
pub fn quoted(word: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(word);
    quoted.expect("only a NUL is refused").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Arg, ArgAction};

    #[test]
    fn options_of_the_program_itself_remain() {
        let known = Command::new("simulate")
            .arg(Arg::new("seed").long("seed"))
            .arg(Arg::new("json").long("json").action(ArgAction::SetTrue));
        let rest = |line: &str| without_options(line.split(' ').map(str::to_owned), &known);
        let line = "bin/own --seed 1 simulate --json ring --seed 2 --copies 3 --seed=4 -v";
        assert_eq!(rest(line), "bin/own --seed 1 simulate ring --copies 3 -v");
        assert_eq!(rest("own simulate it's"), r#"own simulate "it's""#);
    }
}

//! The program's own arguments, from which it may build its models.

use super::CheckArgs;
use clap::{Args, Command};

/// The `arguments` that are not those of `check`: its name, the name of the `protocol`, and its options with their values.
pub(super) fn own_arguments(
    mut arguments: impl Iterator<Item = String>,
    protocol: Option<&str>,
) -> Vec<String> {
    let check = CheckArgs::augment_args(Command::new("check"));
    let (mut own, mut names) = (Vec::new(), vec![Some("check"), protocol]);
    while let Some(argument) = arguments.next() {
        let (name, value) = argument.split_once('=').unzip();
        let long = name.unwrap_or(&argument).strip_prefix("--");
        // Before the name of the command, every option is the program's.
        let is_in_check = !names.contains(&Some("check"));
        let mut options = check
            .get_arguments()
            .filter(|_| is_in_check && long.is_some());
        if let Some(option) = options.find(|option| option.get_long() == long) {
            if option.get_action().takes_values()
                && !option.is_require_equals_set()
                && value.is_none()
            {
                arguments.next();
            }
        } else if names.first() == Some(&Some(&argument)) {
            names.remove(0);
        } else if !matches!(&*argument, "-v" | "--verbose") {
            own.push(argument);
        }
    }
    own
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_arguments_of_check_are_removed() {
        let own = |line: &str, protocol| {
            own_arguments(line.split(' ').map(str::to_owned), protocol).join(" ")
        };
        let line = "--limit 5 --timeout 1 check --gaps raft --threads 2 --tables --max-states=9 -v --checkpoint d --fixed";
        assert_eq!(own(line, Some("raft")), "--limit 5 --timeout 1 --fixed");
        assert_eq!(own("check --checkpoint check --scope ci", None), "");
    }
}

//! Regular expressions in Go's syntax, which Tempo and the OpenTelemetry Collector use, translated for the `regex` crate.
//!
//! The two dialects look alike but differ in meaning. In Go, a brace that begins no count is a literal, `\w`, `\d`, `\s` and
//! `\b` are ASCII, `\<` is a literal, and `[`, `&&` and `--` have no special meaning in a class. So no part of a pattern is
//! passed on as it is. Each atom is written in a form that has only one meaning, together with the flags that apply to it.
//!
//! Only the question whether a value matches is asked, so captures and greediness are dropped.

use regex::RegexBuilder;

/// Go's limit for a count in braces.
const COUNT_MAX: u32 = 1_000;
/// A class without members.
const NOTHING: &str = r"[^\x00-\x{10FFFF}]";
const POSIX_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

/// An error is the reason why the pattern is refused.
type Translated<T> = Result<T, &'static str>;

/// Translates a pattern. `dot_matches_all` is the initial state of the flag `s`, which is off in Go.
///
/// # Errors
///
/// If Go refuses the pattern. The error is the reason.
pub fn translate(pattern: &str, dot_matches_all: bool) -> Result<String, &'static str> {
    let translator = Translator {
        rest: pattern,
        output: String::new(),
        flags: Flags {
            ignores_case: false,
            is_multi_line: false,
            dot_matches_all,
        },
        outer_flags: Vec::new(),
        has_operand: false,
    };
    translator.translate()
}

#[derive(Clone, Copy)]
struct Flags {
    ignores_case: bool,
    is_multi_line: bool,
    dot_matches_all: bool,
}

struct Translator<'a> {
    rest: &'a str,
    output: String,
    flags: Flags,
    /// The flags to restore at the end of each open group.
    outer_flags: Vec<Flags>,
    /// Whether the output ends with something that can be repeated.
    has_operand: bool,
}

impl Translator<'_> {
    fn translate(mut self) -> Translated<String> {
        let mut is_after_repetition = false;
        while !self.rest.is_empty() {
            let repetition = self.repetition()?;
            match &repetition {
                Some(_) if is_after_repetition => return Err("a repetition is repeated"),
                Some(_) if !self.has_operand => return Err("a repetition has no operand"),
                Some(counts) => self.output.push_str(counts),
                None => self.element()?,
            }
            is_after_repetition = repetition.is_some();
        }
        match self.outer_flags.is_empty() {
            true => Ok(self.output),
            false => Err("a ')' is missing"),
        }
    }

    fn eat(&mut self, token: &str) -> bool {
        let after = self.rest.strip_prefix(token);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn character(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    /// A repetition as counts in braces, if one comes next.
    fn repetition(&mut self) -> Translated<Option<String>> {
        let signs = [("*", "{0,}"), ("+", "{1,}"), ("?", "{0,1}")];
        let counts = match signs.into_iter().find(|(sign, _)| self.eat(sign)) {
            Some((_, counts)) => Some(counts.to_owned()),
            None => self.counts()?,
        };
        if counts.is_some() {
            self.eat("?");
        }
        Ok(counts)
    }

    /// `{n}`, `{n,}` or `{n,m}`, if one comes next.
    fn counts(&mut self) -> Translated<Option<String>> {
        let Some(inner) = self.rest.strip_prefix('{') else {
            return Ok(None);
        };
        let after = inner.trim_start_matches(|c: char| c.is_ascii_digit() || c == ',');
        let counts = &inner[..inner.len() - after.len()];
        let (least, most) = counts.split_once(',').unwrap_or((counts, ""));
        let most = if most.is_empty() { least } else { most };
        let is_number = |text: &str| {
            text == "0" || !(text.is_empty() || text.starts_with('0') || text.contains(','))
        };
        if !(after.starts_with('}') && is_number(least) && is_number(most)) {
            return Ok(None);
        }
        self.rest = &after[1..];
        match (least.parse::<u32>(), most.parse::<u32>()) {
            (Ok(least), Ok(most)) if least <= most && most <= COUNT_MAX => {
                Ok(Some(format!("{{{counts}}}")))
            }
            _ => Err("the counts of a repetition must be in order, and at most 1000"),
        }
    }

    /// Translates the next element that is not a repetition.
    fn element(&mut self) -> Translated<()> {
        let (flags, before) = (self.flags, self.rest);
        match self.character() {
            Some('(') => self.open_group()?,
            Some(')') => {
                self.flags = self.outer_flags.pop().ok_or("a ')' has no '('")?;
                self.atom(")");
            }
            Some('|') => {
                self.output.push('|');
                self.has_operand = false;
            }
            Some('^') if flags.is_multi_line => self.atom("(?m:^)"),
            Some('$') if flags.is_multi_line => self.atom("(?m:$)"),
            Some('^') => self.atom(r"\A"),
            Some('$') => self.atom(r"\z"),
            Some('.') if flags.dot_matches_all => self.atom("(?s:.)"),
            Some('.') => self.atom("."),
            Some('[') => {
                let class = self.class()?;
                self.characters(&class);
            }
            Some('\\') if self.eat("A") => self.atom(r"\A"),
            Some('\\') if self.eat("z") => self.atom(r"\z"),
            Some('\\') if self.eat("b") => self.atom(r"(?-u:\b)"),
            Some('\\') if self.eat("B") => self.atom(r"(?-u:\B)"),
            Some('\\') if self.eat("Q") => {
                let (quoted, after) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                self.rest = after;
                for literal in quoted.chars().map(u32::from) {
                    self.characters(&range(literal, literal));
                }
            }
            _ => {
                self.rest = before;
                let class = match self.escaped_class()? {
                    Some(class) => class,
                    None => self.code_point().map(|literal| range(literal, literal))?,
                };
                self.characters(&class);
            }
        }
        Ok(())
    }

    fn atom(&mut self, atom: &str) {
        self.output.push_str(atom);
        self.has_operand = true;
    }

    /// Writes an atom that matches one character.
    fn characters(&mut self, class: &str) {
        match self.flags.ignores_case {
            true => self.atom(&format!("(?i:{class})")),
            false => self.atom(class),
        }
    }

    /// Translates what follows `(`: the start of a group, or flags for the rest of the enclosing group.
    fn open_group(&mut self) -> Translated<()> {
        let outer = self.flags;
        if self.eat("?P<") || self.eat("?<") {
            let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
            let is_name = |name: &str| !name.is_empty() && name.chars().all(is_word);
            let parts = self.rest.split_once('>').filter(|(name, _)| is_name(name));
            (_, self.rest) = parts.ok_or("a group has an invalid name, or looks behind")?;
        } else if self.eat("?") {
            self.set_flags()?;
            if self.eat(")") {
                return Ok(());
            }
            if !self.eat(":") {
                return Err("a group has a flag other than i, m, s and U, or looks ahead");
            }
        }
        self.outer_flags.push(outer);
        self.output.push_str("(?:");
        self.has_operand = false;
        Ok(())
    }

    fn set_flags(&mut self) -> Translated<()> {
        for is_on in [true, false] {
            if !is_on && !self.eat("-") {
                break;
            }
            let after = self.rest.trim_start_matches(['i', 'm', 's', 'U']);
            let letters = &self.rest[..self.rest.len() - after.len()];
            if !is_on && letters.is_empty() {
                return Err("a flag is missing after '-'");
            }
            for letter in letters.chars() {
                match letter {
                    'i' => self.flags.ignores_case = is_on,
                    'm' => self.flags.is_multi_line = is_on,
                    's' => self.flags.dot_matches_all = is_on,
                    _ => {}
                }
            }
            self.rest = after;
        }
        Ok(())
    }

    /// Translates what follows `[`.
    fn class(&mut self) -> Translated<String> {
        let negation = if self.eat("^") { "^" } else { "" };
        let mut members = String::new();
        // A bracket at the start is a member.
        while members.is_empty() || !self.eat("]") {
            if let Some(class) = self.posix_class()? {
                members += &class;
            } else if let Some(class) = self.escaped_class()? {
                members += &class;
            } else {
                let first = self.code_point()?;
                let is_range = !self.rest.starts_with("-]") && self.eat("-");
                let last = if is_range { self.code_point()? } else { first };
                if last < first {
                    return Err("a range of characters ends before it begins");
                }
                members += &range(first, last);
            }
        }
        Ok(format!("[{negation}{members}]"))
    }

    /// A class such as `[:alpha:]`, if one comes next.
    fn posix_class(&mut self) -> Translated<Option<String>> {
        let inner = self.rest.strip_prefix("[:");
        let Some((name, after)) = inner.and_then(|inner| inner.split_once(":]")) else {
            return Ok(None);
        };
        if !POSIX_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
            return Err("a class between '[:' and ':]' is not known");
        }
        self.rest = after;
        Ok(Some(format!("[:{name}:]")))
    }

    /// A class such as `\d` or `\p{Greek}`, if one comes next.
    fn escaped_class(&mut self) -> Translated<Option<String>> {
        let [b'\\', letter, ..] = *self.rest.as_bytes() else {
            return Ok(None);
        };
        let ascii = match letter.to_ascii_lowercase() {
            b'd' => Some("0-9"),
            b's' => Some(r"\t\n\f\r\x20"),
            b'w' => Some("0-9A-Za-z_"),
            b'p' => None,
            _ => return Ok(None),
        };
        self.rest = &self.rest[2..];
        let (members, is_inverse) = match ascii {
            Some(members) => (members.to_owned(), false),
            None => self.unicode_class()?,
        };
        let is_negated = letter.is_ascii_uppercase() != is_inverse;
        let negation = if is_negated { "^" } else { "" };
        Ok(Some(format!("[{negation}{members}]")))
    }

    /// Translates what follows `\p`: a general category or a script. Also returns whether the name is negated.
    fn unicode_class(&mut self) -> Translated<(String, bool)> {
        const UNKNOWN: &str = "a Unicode category or script is not known";
        let parts = match self.eat("{") {
            true => self.rest.split_once('}'),
            false => self.rest.split_at_checked(1),
        };
        let (name, after) = parts.ok_or(UNKNOWN)?;
        self.rest = after;
        let positive = name.strip_prefix('^');
        let name = positive.unwrap_or(name).replace(['_', '-', ' '], "");
        let name = name.to_ascii_lowercase();
        if !name.bytes().all(|byte| byte.is_ascii_lowercase()) {
            return Err(UNKNOWN);
        }
        let exists = |class: &String| {
            let built = RegexBuilder::new(class).size_limit(0).build();
            !matches!(built, Err(regex::Error::Syntax(_)))
        };
        let classes = ["gc", "sc"].map(|property| format!(r"\p{{{property}={name}}}"));
        let class = match name.as_str() {
            // Valid strings have no surrogates.
            "cs" | "surrogate" => Some(NOTHING.to_owned()),
            _ => classes.into_iter().find(exists),
        };
        Ok((class.ok_or(UNKNOWN)?, positive.is_some()))
    }

    /// The next character, which may be escaped. It may be a surrogate.
    fn code_point(&mut self) -> Translated<u32> {
        let next = self.character().ok_or("a ']' is missing")?;
        if next != '\\' {
            return Ok(next.into());
        }
        let is_octal = |byte: &u8| (b'0'..=b'7').contains(byte);
        let octal_digits = self.rest.bytes().take(3).take_while(is_octal).count();
        // A single digit other than zero would be a back reference.
        let escaped = if octal_digits > 1 || self.rest.starts_with('0') {
            self.number(self.rest.split_at_checked(octal_digits), 8)
        } else if self.eat("x{") {
            self.number(self.rest.split_once('}'), 16)
        } else if self.eat("x") {
            self.number(self.rest.split_at_checked(2), 16)
        } else {
            let is_sign = |c: &char| c.is_ascii() && !c.is_ascii_alphanumeric();
            let next = self.character();
            let literal = next.and_then(control).or(next.filter(is_sign));
            literal.map(u32::from)
        };
        escaped.ok_or("an escape sequence is not valid")
    }

    /// Consumes the digits of a code point, given together with the text after them.
    fn number(&mut self, parts: Option<(&str, &str)>, radix: u32) -> Option<u32> {
        let (digits, after) = parts.filter(|(digits, _)| !digits.starts_with('+'))?;
        self.rest = &self.rest[self.rest.len() - after.len()..];
        let number = u32::from_str_radix(digits, radix).ok()?;
        (number <= u32::from(char::MAX)).then_some(number)
    }
}

/// The control character that a letter stands for after a backslash, both in patterns and in strings.
pub fn control(letter: char) -> Option<char> {
    Some(match letter {
        'a' => '\x07',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        _ => return None,
    })
}

/// The characters in a range of code points, in a form that is valid both inside and outside a class.
fn range(first: u32, last: u32) -> String {
    // Go allows surrogates here, although no string has them.
    let first = char::from_u32(first).map_or(0xe000, u32::from);
    let last = char::from_u32(last).map_or(0xd7ff, u32::from);
    match first.cmp(&last) {
        std::cmp::Ordering::Less => format!(r"[\x{{{first:x}}}-\x{{{last:x}}}]"),
        std::cmp::Ordering::Equal => format!(r"\x{{{first:x}}}"),
        std::cmp::Ordering::Greater => NOTHING.to_owned(),
    }
}

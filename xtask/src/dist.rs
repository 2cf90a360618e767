//! `cargo xtask dist`: packs the program `quorate` as an archive for any Linux and as a Debian package.
//!
//! Both hold the program, its licenses, the systemd units of `packaging/systemd` and configurations as the program
//! itself prints them, so that they are those of its version.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The program's configurations: file name, and the arguments that print it.
const CONFIGURATIONS: [(&str, &[&str]); 2] = [
    ("node.toml", &["node", "--example-config"]),
    ("collector.toml", &["collector", "config", "print"]),
];

const UNITS: [&str; 2] = ["quorate-node.service", "quorate-collector.service"];

const LICENSES: [&str; 2] = ["LICENSE-APACHE", "LICENSE-MIT"];

/// What to pack, and where to.
#[derive(Default)]
pub(crate) struct Options {
    /// Without it the program is built.
    binary: Option<PathBuf>,
    /// Without it `target/dist`.
    out: Option<PathBuf>,
}

impl Options {
    /// From the command line; `None` if that makes no sense.
    pub(crate) fn parse(arguments: &[String]) -> Option<Options> {
        let mut options = Options::default();
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let option = match argument.as_str() {
                "--binary" => &mut options.binary,
                "--out" => &mut options.out,
                _ => return None,
            };
            *option = Some(PathBuf::from(arguments.next()?));
        }
        Some(options)
    }
}

/// Packs the program; returns the files that were made.
pub(crate) fn run(root: &Path, options: &Options) -> Result<Vec<PathBuf>, String> {
    let root = fs::canonicalize(root).map_err(|error| format!("{}: {error}", root.display()))?;
    let out = options.out.clone();
    let out = out.unwrap_or_else(|| root.join("target/dist"));
    fs::create_dir_all(&out).map_err(|error| format!("{}: {error}", out.display()))?;
    let stage = Stage::new(&root)?;
    let built = match &options.binary {
        Some(binary) => binary.clone(),
        None => build(&root)?,
    };
    let program = stage.0.join("quorate");
    install("755", &built, &program, &["--strip"])?;
    for (name, arguments) in CONFIGURATIONS {
        let text = output(Command::new(&program).args(arguments))?;
        write(&stage.0.join(name), &text)?;
    }
    let version = output(Command::new(&program).arg("--version"))?;
    let version = version.split_whitespace().last();
    let version = version.ok_or("the program does not print its version")?;
    let dist = Dist {
        root: &root,
        stage: &stage.0,
        out: &out,
        version,
    };
    let mut made = vec![dist.archive()?];
    if is_there("dpkg-deb") {
        made.push(dist.debian()?);
    } else {
        println!("no Debian package: dpkg-deb is not installed");
    }
    Ok(made)
}

/// Where packages are put together; removed in the end.
struct Stage(PathBuf);

impl Stage {
    fn new(root: &Path) -> Result<Stage, String> {
        let stage = root.join(format!("target/dist-stage-{}", std::process::id()));
        match fs::create_dir_all(&stage) {
            Ok(()) => Ok(Stage(stage)),
            Err(error) => Err(format!("{}: {error}", stage.display())),
        }
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        // A folder that cannot be removed does no harm.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Builds what has changed since the last production build.
fn build(root: &Path) -> Result<PathBuf, String> {
    let mut cargo = Command::new("cargo");
    cargo.args([
        "build",
        "--profile",
        "production",
        "--locked",
        "--package",
        "quorate-cli",
    ]);
    cargo.arg("--manifest-path").arg(root.join("Cargo.toml"));
    // For another target the program would be in another folder, and could not print its configurations.
    check(cargo.env_remove("CARGO_BUILD_TARGET"))?;
    let target = std::env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
    let target = target.unwrap_or_else(|| root.join("target"));
    Ok(target.join("production/quorate"))
}

struct Dist<'a> {
    root: &'a Path,
    /// Holds the stripped program and its configurations.
    stage: &'a Path,
    out: &'a Path,
    version: &'a str,
}

impl Dist<'_> {
    fn archive(&self) -> Result<PathBuf, String> {
        let rustc = output(Command::new("rustc").arg("-vV"))?;
        let target = rustc.lines().find_map(|line| line.strip_prefix("host: "));
        let target = target.ok_or("rustc does not say what it builds for")?;
        let name = format!("quorate-{}-{target}", self.version);
        let tree = self.stage.join(&name);
        install(
            "755",
            &self.stage.join("quorate"),
            &tree.join("quorate"),
            &[],
        )?;
        self.documents(&tree)?;
        self.configurations(&tree)?;
        self.units(&tree)?;
        let file = self.out.join(format!("{name}.tar.gz"));
        let mut tar = Command::new("tar");
        tar.args(["--create", "--gzip", "--owner=0", "--group=0"]);
        tar.args(["--numeric-owner", "--sort=name", "--file"]);
        tar.arg(&file).arg("--directory").arg(self.stage).arg(&name);
        check(&mut tar)?;
        Ok(file)
    }

    fn debian(&self) -> Result<PathBuf, String> {
        let tree = self.stage.join("debian-package");
        let program = tree.join("usr/bin/quorate");
        install("755", &self.stage.join("quorate"), &program, &[])?;
        let documents = tree.join("usr/share/doc/quorate");
        self.documents(&documents)?;
        let licenses = LICENSES.map(|license| fs::read_to_string(self.root.join(license)));
        let licenses = licenses.into_iter().collect::<Result<Vec<_>, _>>();
        let licenses = licenses.map_err(|error| format!("a license: {error}"))?;
        let copyright = format!(
            "Quorate is licensed under either of these, at your option.\n\n{}",
            licenses.join("\n")
        );
        write(&self.stage.join("copyright"), &copyright)?;
        let copyright = documents.join("copyright");
        install("644", &self.stage.join("copyright"), &copyright, &[])?;
        self.configurations(&tree.join("etc/quorate"))?;
        self.units(&tree.join("usr/lib/systemd/system"))?;

        let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
        let architecture = architecture.trim();
        // A release candidate comes before its release.
        let version = self.version.replace('-', "~");
        self.control(&tree, &version, architecture)?;
        let file = self
            .out
            .join(format!("quorate_{version}_{architecture}.deb"));
        let mut build = Command::new("dpkg-deb");
        build.args(["--root-owner-group", "--build"]);
        // `dist` itself prints the name of the package.
        build.arg(&tree).arg(&file).stdout(Stdio::null());
        check(&mut build)?;
        Ok(file)
    }

    /// The files for dpkg: name, version and dependencies of the package, its configurations and scripts.
    fn control(&self, tree: &Path, version: &str, architecture: &str) -> Result<(), String> {
        let size = output(Command::new("du").args(["-sk"]).arg(tree))?;
        let size = size.split_whitespace().next().unwrap_or_default();
        let templates = self.root.join("packaging/debian");
        let about = tree.join("DEBIAN");
        let conffiles = templates.join("conffiles");
        install("644", &conffiles, &about.join("conffiles"), &[])?;
        for script in ["postinst", "prerm", "postrm"] {
            install("755", &templates.join(script), &about.join(script), &[])?;
        }
        let control = fs::read_to_string(templates.join("control"))
            .map_err(|error| format!("packaging/debian/control: {error}"))?
            .replace("@VERSION@", version)
            .replace("@ARCHITECTURE@", architecture)
            .replace("@SIZE_KIB@", size)
            .replace("@DEPENDS@", &self.depends(&tree.join("usr/bin/quorate"))?);
        let filled = self.stage.join("control");
        write(&filled, &control)?;
        install("644", &filled, &about.join("control"), &[])
    }

    /// The packages of the libraries that the program is linked with, as Debian's own tool finds them.
    fn depends(&self, program: &Path) -> Result<String, String> {
        if !is_there("dpkg-shlibdeps") {
            return Err("dpkg-shlibdeps is missing: install dpkg-dev".to_owned());
        }
        // dpkg-shlibdeps runs only in a source package.
        let source = self.stage.join("source/debian");
        fs::create_dir_all(&source).map_err(|error| format!("{}: {error}", source.display()))?;
        write(
            &source.join("control"),
            "Source: quorate\n\nPackage: quorate\nArchitecture: any\n",
        )?;
        let mut dependencies = Command::new("dpkg-shlibdeps");
        dependencies.arg("-O").arg(program);
        let found = output(dependencies.current_dir(self.stage.join("source")))?;
        let found = found.trim().strip_prefix("shlibs:Depends=");
        let found = found.ok_or("dpkg-shlibdeps does not name the libraries' packages")?;
        Ok(found.to_owned())
    }

    fn documents(&self, folder: &Path) -> Result<(), String> {
        for license in LICENSES {
            install("644", &self.root.join(license), &folder.join(license), &[])?;
        }
        let readme = self.root.join("packaging/README.md");
        install("644", &readme, &folder.join("README.md"), &[])
    }

    fn configurations(&self, folder: &Path) -> Result<(), String> {
        for (name, _) in CONFIGURATIONS {
            install("644", &self.stage.join(name), &folder.join(name), &[])?;
        }
        Ok(())
    }

    fn units(&self, folder: &Path) -> Result<(), String> {
        let units = self.root.join("packaging/systemd");
        for unit in UNITS {
            install("644", &units.join(unit), &folder.join(unit), &[])?;
        }
        Ok(())
    }
}

/// Copies a file, makes the folders that it needs, and sets the modes of all whatever the umask.
fn install(mode: &str, from: &Path, to: &Path, options: &[&str]) -> Result<(), String> {
    let mut install = Command::new("install");
    install.args(["-D", "-m", mode]).args(options);
    check(install.arg(from).arg(to))
}

fn write(file: &Path, text: &str) -> Result<(), String> {
    fs::write(file, text).map_err(|error| format!("{}: {error}", file.display()))
}

fn is_there(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

fn check(command: &mut Command) -> Result<(), String> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{}: {status}", name(command.get_program()))),
        Err(error) => Err(format!("{}: {error}", name(command.get_program()))),
    }
}

/// The standard output of a command.
fn output(command: &mut Command) -> Result<String, String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("{}: {error}", name(command.get_program())))?;
    if !output.status.success() {
        return Err(format!(
            "{}: {}",
            name(command.get_program()),
            output.status
        ));
    }
    let text = String::from_utf8(output.stdout);
    text.map_err(|_| format!("{}: output is not UTF-8", name(command.get_program())))
}

fn name(program: &OsStr) -> String {
    Path::new(program).display().to_string()
}

//! The package works where nothing else is installed: no Rust and no checkout, only the libraries that it depends on.
//!
//! The test unpacks its files into a folder, which becomes the root file system of everything that runs here. It starts
//! the node with the command line of its systemd unit, and the node reports its readiness as it would to systemd.

mod scripts;

use std::{
    env, fs,
    io::{BufRead, BufReader},
    os::unix::net::UnixDatagram,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{ChildProcess, DEADLINE, has_namespaces, is_installed, meridian, terminate, until};
use serde_json::Value;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn package_runs_a_node_and_a_lab_where_nothing_else_is_installed() {
    if !is_installed("dpkg-deb")
        || !has_namespaces("the test of the package").unwrap_or_else(|error| panic!("{error:#}"))
    {
        return;
    }
    let root = Root::install().unwrap_or_else(|error| panic!("cannot install the package: {error:#}"));
    root.runs_a_node().and_then(|()| root.runs_a_lab()).unwrap_or_else(|error| panic!("{error:#}"));
}

/// A root file system with the package.
struct Root(tempfile::TempDir);

impl Root {
    fn install() -> Result<Self> {
        let (root, out) = (Self(tempfile::tempdir()?), tempfile::tempdir()?);
        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut build = Command::new(repository.join("config/deploy/package/build"));
        // The default compression would take most of the test's time.
        build.envs([("DPKG_DEB_COMPRESSOR_TYPE", "gzip"), ("DPKG_DEB_COMPRESSOR_LEVEL", "1")]);
        // Cargo's build is replaced by a script that provides the program under test, for the profile `dist` only.
        let cargo = r#"[ "$1" = build ] || exec "$REAL_CARGO" "$@"
            [ "$3" = dist ] && cd "$CARGO_TARGET_DIR" && mkdir -p "$8/dist" && ln -s "$PROGRAM" "$8/dist/meridian""#;
        build.env("REAL_CARGO", env!("CARGO")).env("MERIDIAN_PGO", "off");
        mock(out.path(), "cargo", cargo)?;
        build.env("PATH", path_with(out.path())?).env("CARGO_TARGET_DIR", out.path()).env("PROGRAM", meridian()?);
        let packages = succeed(build.arg(out.path()).env_remove("MERIDIAN_BINARY"))?;
        let debian = packages.lines().find(|line| line.ends_with(".deb")).context("no package for Debian")?;
        if is_installed("lintian") {
            succeed(Command::new("lintian").args(["--fail-on=error,warning", debian]))?;
        }
        let scripts = succeed(Command::new("dpkg-deb").args(["--info", debian, "postinst", "prerm", "postrm"]))?;
        ensure!(scripts.matches("#!/bin/sh").count() == 3, "{scripts}");
        succeed(Command::new("dpkg-deb").args(["--extract", debian]).arg(root.0.path()))?;
        let archive = packages.lines().find(|line| line.ends_with(".tar.gz")).context("no archive")?;
        let list = succeed(Command::new("tar").args(["tzf", archive]))?;
        for file in [
            "usr/bin/meridian",
            "usr/lib/systemd/system/meridian.service",
            "usr/lib/systemd/system/meridian-gateway.service",
            "usr/lib/systemd/system/meridian-invalidate.service",
            "usr/share/man/man1/meridian-node.1.gz",
            "usr/share/bash-completion/completions/meridian",
            "usr/share/doc/meridian/config/prometheus/alerts/MeridianLinkDown.md",
            "usr/share/doc/meridian/config/grafana/meridian.json",
            "usr/share/doc/meridian/docs/deploy.md",
            "usr/share/doc/meridian/third-party.gz",
            "etc/meridian/node.toml",
        ] {
            ensure!(root.path(file).exists() && list.contains(file), "{file} is missing in a package");
        }
        let page = "usr/share/doc/meridian/alerts/MeridianLinkDown.md";
        ensure!(root.path(page).exists(), "the link to the alert pages is broken");
        root.has_all_that_the_manual_links_to()?;
        // The libraries that the program depends on, at their paths on this machine.
        let libraries = succeed(Command::new("ldd").arg(root.path("usr/bin/meridian")))?;
        for library in libraries.split_whitespace().filter(|word| word.starts_with('/')) {
            let place = root.path(library.trim_start_matches('/'));
            fs::create_dir_all(place.parent().context("the library has no folder")?)?;
            fs::copy(library, place)?;
        }
        ["proc", "tmp", "run", "var/lib/meridian"].iter().try_for_each(|dir| fs::create_dir_all(root.path(dir)))?;
        Ok(root)
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn has_all_that_the_manual_links_to(&self) -> Result<()> {
        let documents = self.path("usr/share/doc/meridian");
        let mut pages = vec![documents.join("README.md"), documents.join("CHANGELOG.md")];
        for entry in fs::read_dir(documents.join("docs"))? {
            pages.push(entry?.path());
        }
        for page in pages.into_iter().filter(|page| page.extension().is_some_and(|it| it == "md")) {
            let text = fs::read_to_string(&page)?;
            let targets = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
            for target in targets.filter(|target| !target.is_empty() && !target.contains("://")) {
                ensure!(page.with_file_name(target).exists(), "{} links to the missing {target}", page.display());
            }
        }
        Ok(())
    }

    /// Returns a command that sees only this root file system.
    fn command(&self, words: &str) -> Command {
        let mut command = Command::new("unshare");
        let enter = "mount --rbind /proc proc && exec chroot . $0";
        command.args(["--map-root-user", "--mount", "sh", "-c", enter, words]).current_dir(self.0.path());
        command
    }

    fn runs_a_node(&self) -> Result<()> {
        let unit = fs::read_to_string(self.path("usr/lib/systemd/system/meridian.service"))?;
        let value =
            |key: &str| unit.lines().find_map(|line| line.strip_prefix(key)).with_context(|| format!("no {key}"));
        let (name, dir) = value("Environment=")?.split_once('=').context("the unit sets no variable")?;
        let manager = UnixDatagram::bind(self.path("run/notify"))?;
        manager.set_read_timeout(Some(DEADLINE))?;
        let address = format!("127.{}.{}.1:6379", rand::random_range(1..255), rand::random_range(1..255));
        let mut command = self.command(value("ExecStart=")?);
        command.env(name, dir).env("NOTIFY_SOCKET", "/run/notify");
        command.env("MERIDIAN_LISTEN", &address).env("MERIDIAN_ADMIN", "off").stdout(Stdio::null());
        let mut node = ChildProcess::start(&mut command, &self.path("run/log"))?;
        let told = || -> Result<String> {
            let mut said = [0; 1_024];
            let length = manager.recv(&mut said).context("the node sends no notification")?;
            Ok(String::from_utf8_lossy(&said[..length]).into_owned())
        };
        let said = told().with_context(|| fs::read_to_string(self.path("run/log")).unwrap_or_default())?;
        ensure!(said.contains("READY=1"), "the node notifies {said:?}");
        // The node is ready, so this must work immediately.
        let mut connection =
            redis::Client::open(format!("redis://{address}"))?.get_connection_with_timeout(Duration::from_secs(5))?;
        redis::cmd("SET").arg("key").arg("value").query::<()>(&mut connection)?;
        terminate(node.pid())?;
        ensure!(told()?.contains("STOPPING=1"), "the node does not notify that it stops");
        ensure!(node.until_ended()?.success(), "the node ends with an error");
        Ok(())
    }

    fn runs_a_lab(&self) -> Result<()> {
        let mut command = self.command(
            "/usr/bin/meridian --until-stdin-closes lab --json --regions=us-east,eu-west --primaries=1 --replicas=0",
        );
        let mut lab = ChildProcess::start(command.stdout(Stdio::piped()), &self.path("run/log"))?;
        let output = lab.child().stdout.take().context("the lab has no standard output")?;
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        let described: Value = serde_json::from_str(&line)
            .with_context(|| fs::read_to_string(self.path("run/log")).unwrap_or_default())?;
        let nodes = [0, 1]
            .map(|region| described["regions"][region]["nodes"][0]["addr"].as_str().unwrap_or_default().to_owned());
        let run = |node: &str, words: &[&str]| -> Result<Option<String>> {
            let mut connection = redis::Client::open(format!("redis://{node}"))?.get_connection()?;
            Ok(redis::cmd(words[0]).arg(&words[1..]).query(&mut connection)?)
        };
        run(&nodes[0], &["SET", "key", "value"])?;
        until(
            "the other region has the key",
            || Ok(run(&nodes[1], &["GET", "key"])?.filter(|value| value == "value")),
        )?;
        Ok(())
    }
}

/// Writes a shell script that stands in for a program.
fn mock(folder: &Path, name: &str, script: &str) -> Result<()> {
    // Written by another process: a file that a child of this one has inherited open cannot be executed.
    let write = r#"printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod +x "$0""#;
    succeed(Command::new("sh").args(["-c", write]).arg(folder.join(name)).arg(script)).map(drop)
}

/// Returns a search path in which the programs of this folder come first.
fn path_with(folder: &Path) -> Result<String> {
    Ok(format!("{}:{}", folder.display(), env::var("PATH")?))
}

/// Runs a command to its end, and returns its output.
fn succeed(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("cannot start {command:?}"))?;
    let [said, complained] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
    ensure!(output.status.success(), "{command:?} ended with {}: {said}{complained}", output.status);
    Ok(said)
}

//! Tests of the command line for configurations: `config check` validates files, `node` refuses invalid ones.
//!
//! Init systems and pipelines rely on the exit codes: 0 done, 1 failed, 2 bad usage or configuration.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use tempfile::TempDir;

const GOOD: &str = "[region]\nname = \"us-east\"\nid = 1\n";
const UNKNOWN_KEY: &str = "[memory]\nmaxmemory = \"1GiB\"\nmaxmemry_samples = 5\n";
const TWO_PROBLEMS: &str = "[memory]\nstripes = 48\nlfu_decay_time = \"10s\"\n";

/// The output of a process and its exit code.
struct Said {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

fn meridian(arguments: &[&str], files: &[&Path]) -> Said {
    let mut command = Command::new(env!("CARGO_BIN_EXE_meridian"));
    let Output { status, stdout, stderr } =
        command.args(arguments).args(files).output().expect("the program was built for this test");
    let text = |bytes| String::from_utf8(bytes).expect("the output is UTF-8");
    Said { code: status.code(), stdout: text(stdout), stderr: text(stderr) }
}

fn file(dir: &TempDir, name: &str, text: &str) -> PathBuf {
    let path = dir.path().join(name);
    fs::write(&path, text).unwrap();
    path
}

#[test]
fn check_of_valid_files_describes_them_and_exits_with_0() {
    let dir = TempDir::new().unwrap();
    let node = file(&dir, "us-east.toml", GOOD);
    let Said { code, stdout, stderr } = meridian(&["config", "check"], &[&node]);
    assert_eq!((code, stderr.as_str()), (Some(0), ""), "{stdout}");
    assert!(stdout.starts_with(&format!("{}: node: ", node.display())), "{stdout}");
    assert!(stdout.contains("us-east"), "{stdout}");
}

#[test]
fn check_reports_every_problem_of_every_file_and_exits_with_2() {
    let dir = TempDir::new().unwrap();
    let (good, two) = (file(&dir, "good.toml", GOOD), file(&dir, "two.toml", TWO_PROBLEMS));
    let (unknown, absent) = (file(&dir, "unknown.toml", UNKNOWN_KEY), dir.path().join("absent.toml"));
    let Said { code, stdout, stderr } = meridian(&["config", "check"], &[&two, &good, &unknown, &absent]);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stdout.contains("good.toml: node: "), "valid files are still reported: {stdout}");
    for expected in [
        "`memory.stripes` is not a power of two",
        "two.toml:2:11",
        "`memory.lfu_decay_time` is not a number of whole minutes",
        "two.toml:3:18",
        "unknown key `maxmemry_samples`",
        "unknown.toml:3:1",
        "did you mean `maxmemory_samples`?",
        "absent.toml",
    ] {
        assert!(stderr.contains(expected), "no {expected:?} in:\n{stderr}");
    }
    assert!(!stderr.contains('\u{1b}'), "colours are for terminals:\n{stderr}");
}

#[test]
fn check_without_files_is_bad_usage() {
    let Said { code, stderr, .. } = meridian(&["config", "check"], &[]);
    assert_eq!(code, Some(2));
    assert!(stderr.contains("Usage: meridian config check"), "{stderr}");
}

#[test]
fn a_node_with_an_unknown_key_exits_with_2_and_names_the_position() {
    let dir = TempDir::new().unwrap();
    let path = file(&dir, "us-east.toml", UNKNOWN_KEY);
    let Said { code, stdout, stderr } = meridian(&["node", "--config"], &[&path]);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.contains("error: unknown key `maxmemry_samples`"), "{stderr}");
    assert!(stderr.contains(&format!("{}:3:1", path.display())), "{stderr}");
    assert_eq!(stdout, "", "the node has not started");
}

#[test]
fn a_node_without_its_file_exits_with_2() {
    let dir = TempDir::new().unwrap();
    let Said { code, stderr, .. } = meridian(&["node", "--config"], &[&dir.path().join("absent.toml")]);
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.contains("absent.toml"), "{stderr}");
}

#[test]
fn check_finds_errors_that_would_prevent_links() {
    let dir = TempDir::new().unwrap();
    let folder = dir.path().join("meridian");
    let regions = ["us-east=10.0.1.1", "eu-west=10.0.2.1,10.0.2.2,10.0.2.3"].map(PathBuf::from);
    let new =
        meridian(&["config", "new", "--dir", folder.to_str().unwrap()], &regions.each_ref().map(PathBuf::as_path));
    assert_eq!((new.code, new.stderr.as_str()), (Some(0), ""));
    assert!(new.stdout.contains("cluster create") && new.stdout.contains("10.0.2.3:16379"), "{}", new.stdout);
    let (node, gateway) = (folder.join("us-east/node-1"), folder.join("eu-west/gateway-1"));
    let check = || meridian(&["config", "check"], &[&node.join("node.toml"), &gateway.join("gateway.toml")]);
    assert_eq!(check().code, Some(0), "{}", check().stderr);
    let says = |expected: &[&str]| {
        let Said { code, stderr, .. } = check();
        assert_eq!(code, Some(2), "{stderr}");
        expected.iter().for_each(|text| assert!(stderr.contains(text), "no {text:?} in:\n{stderr}"));
    };
    let change = |file: PathBuf, change: &dyn Fn(String) -> String| {
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, change(text.clone())).unwrap();
        move || fs::write(&file, &text).unwrap()
    };
    let back = change(node.join("links.pem"), &|_| fs::read_to_string(gateway.join("links.pem")).unwrap());
    says(&["`gateway.cert` cannot work", "node.toml:", "us-east.region.meridian; it is for eu-west.region.meridian"]);
    back();
    let back = change(node.join("regions.pem"), &|_| fs::read_to_string(gateway.join("nodes.pem")).unwrap());
    says(&["none of the authorities has issued the certificate"]);
    back();
    let back = change(gateway.join("gateway.toml"), &|text| text.replace("id = 2", "id = 1"));
    says(&["two regions have the id 1", "gateway.toml:"]);
    back();
    let back = change(node.join("node.toml"), &|text| {
        text.replace("requirepass_file = \"password\"\n", "").replace("protected_mode = true", "protected_mode = false")
    });
    says(&["any client that reaches 0.0.0.0:6379 may do everything", "node.toml:", "there is no password"]);
    back();
    fs::remove_file(gateway.join("bus.key")).unwrap();
    says(&["`cluster.key` cannot work", "it cannot be read: No such file"]);

    // Certificates are renewed, and later another region is added, with the same authority.
    let renewed = meridian(&["config", "renew", "--dir", folder.to_str().unwrap()], &[]);
    assert_eq!((renewed.code, check().code), (Some(0), Some(0)), "{}{}", renewed.stderr, check().stderr);
    let later = meridian(&["config", "new", "--dir", folder.to_str().unwrap()], &[Path::new("ap-south=10.0.3.1")]);
    assert!(later.stdout.contains("meridian region add ap-south --id 3 --addr 10.0.3.1:7379"), "{}", later.stdout);
    let again = meridian(&["config", "new", "--dir", folder.to_str().unwrap()], &[Path::new("us-east=10.0.1.2")]);
    assert_eq!(again.code, Some(2), "{}", again.stdout);
    assert!(again.stderr.contains("there is a region us-east already"), "{}", again.stderr);
}

#[test]
fn no_certificate_is_made_without_the_authorities_that_processes_trust() {
    let (ours, theirs) = (Deployment::new(), Deployment::new());
    let (safe, certificate) = (ours.0.path().join("safe"), ours.read("us-east/node-1/links.pem"));
    let refuses = |words: &[&str], reason: &str| {
        let Said { code, stderr, .. } = ours.config(words);
        assert_eq!(code, Some(2), "{stderr}");
        assert!(stderr.contains(reason), "{stderr}");
        assert!(ours.read("us-east/node-1/links.pem") == certificate && !ours.path("ap-south").exists());
    };
    fs::rename(ours.path("authorities"), &safe).unwrap();
    refuses(&["renew"], "regions.pem is missing");
    refuses(&["new", "ap-south=10.0.3.1"], "regions.pem is missing");
    assert!(!ours.path("authorities").exists());
    fs::rename(theirs.path("authorities"), ours.path("authorities")).unwrap();
    refuses(&["renew"], "no process trusts");
    fs::remove_dir_all(ours.path("authorities")).unwrap();
    fs::rename(&safe, ours.path("authorities")).unwrap();
    fs::remove_file(ours.path("authorities/eu-west-nodes.key")).unwrap();
    refuses(&["renew"], "eu-west-nodes.key is missing");
    assert_eq!(ours.config(&["renew", "us-east"]).code, Some(0));
    fs::remove_file(ours.path("clients-ca.key")).unwrap();
    for words in [["renew", "us-east"], ["add-node", "eu-west=10.0.2.4"]] {
        assert!(
            ours.config(&words).stderr.contains("clients-ca.key is missing") && !ours.path("eu-west/node-4").exists()
        );
    }
}

#[test]
fn check_finds_processes_that_do_not_trust_each_other() {
    let (ours, theirs) = (Deployment::new(), Deployment::new());
    for (one, other, expected) in [
        ("us-east/node-1/node.toml", "eu-west/gateway-1/gateway.toml", "us-east and eu-west do not trust each other"),
        ("eu-west/node-1/node.toml", "eu-west/node-2/node.toml", "processes of eu-west do not trust each other"),
    ] {
        assert_eq!(meridian(&["config", "check"], &[&ours.path(one), &ours.path(other)]).code, Some(0));
        let Said { code, stderr, .. } = meridian(&["config", "check"], &[&ours.path(one), &theirs.path(other)]);
        assert_eq!(code, Some(2), "{stderr}");
        assert!(stderr.contains(expected), "{stderr}");
    }
    // Trust in one direction is not enough, in either order of the files.
    let both = ours.read("us-east/node-1/regions.pem") + &theirs.read("us-east/node-1/regions.pem");
    fs::write(ours.path("us-east/node-1/regions.pem"), both).unwrap();
    let (one, other) = (ours.path("us-east/node-1/node.toml"), theirs.path("eu-west/gateway-1/gateway.toml"));
    assert_eq!(meridian(&["config", "check"], &[&one, &other]).code, Some(2));
    assert_eq!(meridian(&["config", "check"], &[&other, &one]).code, Some(2));
}

#[test]
fn new_and_renewed_certificates_pass_the_strict_check_of_openssl() {
    if Command::new("openssl").arg("version").output().is_err() {
        return eprintln!("SKIPPED: the strict check of certificates needs openssl");
    }
    let deployment = Deployment::new();
    assert_eq!(deployment.config(&["renew", "eu-west"]).code, Some(0));
    for (folder, cert, ca) in [
        ("us-east/node-1", "links.pem", "regions.pem"),
        ("eu-west/gateway-1", "links.pem", "regions.pem"),
        ("eu-west/node-1", "bus.pem", "nodes.pem"),
        ("eu-west/node-1", "tls.pem", "../../clients-ca.pem"),
    ] {
        let mut openssl = Command::new("openssl");
        openssl.current_dir(deployment.path(folder)).args(["verify", "-x509_strict", "-CAfile", ca, cert]);
        let output = openssl.output().unwrap();
        assert!(output.status.success(), "{folder}/{cert}: {output:?}");
    }
}

#[test]
fn added_and_replacing_nodes_are_scraped_and_renewed() {
    let deployment = Deployment::new();
    assert_eq!(deployment.config(&["add-node", "eu-west=10.0.2.4"]).code, Some(0));
    assert_eq!(deployment.config(&["replace-node", "10.0.2.1", "10.0.2.5"]).code, Some(0));
    let targets = deployment.read("prometheus/targets.yml");
    assert!(["10.0.2.4:9379", "10.0.2.5:9379", "10.0.2.5:10379"].iter().all(|new| targets.contains(new)), "{targets}");
    for file in ["prometheus/targets.yml", "us-east/node-1/node.toml", "eu-west/node-2/node.toml"] {
        assert!(!deployment.read(file).contains("10.0.2.1:"), "{file} names the old host");
    }
    let before = deployment.read("eu-west/node-2/bus.pem");
    assert_eq!(deployment.config(&["renew"]).code, Some(0));
    let after = [2, 4, 5].map(|number| deployment.read(&format!("eu-west/node-{number}/bus.pem")));
    assert!(after.iter().all(|certificate| *certificate == after[0] && *certificate != before));
}

/// The files of a single node in us-east and of three nodes in eu-west.
struct Deployment(TempDir);

impl Deployment {
    fn new() -> Self {
        let deployment = Self(TempDir::new().unwrap());
        assert_eq!(deployment.config(&["new", "us-east=10.0.1.1", "eu-west=10.0.2.1,10.0.2.2,10.0.2.3"]).code, Some(0));
        deployment
    }

    fn config(&self, words: &[&str]) -> Said {
        meridian(&[&["config"], words, &["--dir"]].concat(), &[self.0.path()])
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }
}

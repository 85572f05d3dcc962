//! The HTTP API of `tenure console`, as its page uses it. The page itself is tested in a browser,
//! by `tests/lab`.

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::Cluster;
use crate::eventually;
use crate::process::{Process, tenure};
use crate::tls::{encrypted, run};

/// A running `tenure console` process, with its port and the secret that authorizes requests.
struct Console {
    port: u16,
    secret: String,
    _process: Process,
}

impl Console {
    async fn start(directory: &TempDir, flags: &[String]) -> Console {
        let mut command = tenure();
        command.args(["console", "--port=0"]).args(flags);
        let process = Process::start(command, &directory.path().join("console"));
        let (port, secret) = eventually("the address is printed", async || {
            let log = process.log();
            let (_, address) = log.split_once("http://127.0.0.1:")?;
            let (port, rest) = address.split_once("/#key=")?;
            Some((port.parse().expect("a port"), rest.split_once(' ')?.0.to_owned()))
        })
        .await;
        Console { port, secret, _process: process }
    }

    /// Sends a POST request as the page does, and returns the status and the body of the response.
    async fn call(&self, path: &str, body: &str, secret: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).await.expect("it listens");
        let request = format!(
            "POST {path} HTTP/1.0\r\nHost: localhost:{}\r\nAuthorization: Bearer {secret}\r\n\
             Content-Length: {}\r\n\r\n{body}",
            self.port,
            body.len()
        );
        stream.write_all(request.as_bytes()).await.expect("it reads");
        let mut response = String::new();
        stream.read_to_string(&mut response).await.expect("it answers");
        let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        (status.expect("a status"), body.to_owned())
    }
}

#[tokio::test]
async fn the_console_uses_tls_and_credentials_only_with_its_secret() {
    let directory = TempDir::new().expect("a directory");
    let mut cluster = Cluster::new(1, &[]);
    let command = encrypted(
        &cluster,
        0,
        &["--auto-tls", "--peer-auto-tls", "--bcrypt-cost=4"].map(str::to_owned),
    );
    cluster.members[0].launch(command);
    let port = cluster.members[0].client_port;
    let trusting = ["--insecure-skip-tls-verify".to_owned()];
    eventually("it serves", async || run(port, &["put", "a", "secret"], &trusting).await.ok())
        .await;
    for words in ["user add root:pass", "role add root", "user grant-role root root", "auth enable"]
    {
        run(port, &words.split(' ').collect::<Vec<_>>(), &trusting).await.expect("it is done");
    }

    let at = format!("https://127.0.0.1:{port}");
    let as_root = [trusting[0].clone(), "--user=root:pass".to_owned()];
    let endpoints = format!("--endpoints={at}");
    let console = Console::start(&directory, &[as_root.as_slice(), &[endpoints]].concat()).await;
    let range = format!("/cluster/v3/kv/range?at={at}");
    let ask = async || console.call(&range, r#"{"key":"YQ=="}"#, &console.secret).await;
    let (status, body) = ask().await;
    assert!(status == 200 && body.contains("c2VjcmV0"), "{status} {body}");

    // Disabling authentication invalidates all tokens, so the console has to log in again.
    for words in [["auth", "disable"], ["auth", "enable"]] {
        run(port, &words, &as_root).await.expect("it is done");
    }
    let (status, body) = ask().await;
    assert!(status == 200 && body.contains("c2VjcmV0"), "{status} {body}");

    for (path, secret, expected) in [
        (&*range, "guess", 403),
        ("/session", "", 403),
        ("/cluster/v3/auth/disable", &console.secret, 404),
        ("/cluster/v3/kv/range?at=127.0.0.1:1", &console.secret, 502),
    ] {
        let (status, body) = console.call(path, "{}", secret).await;
        assert_eq!(status, expected, "{path}: {body}");
    }
}

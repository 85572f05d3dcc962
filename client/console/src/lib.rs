//! The command `tenure console`, which serves a web console for a running cluster on localhost.
//!
//! The page (`client/console/page/console`) queries the members through their JSON gateway and
//! `/metrics`, so it works with etcd too. This crate serves the page, and proxies its calls. The
//! proxy adds authentication and TLS, which a page cannot do itself, and allows only the calls that
//! the page needs.
//!
//! Anyone who can use the console has the permissions of its user, so access to localhost is not
//! enough: each call must contain a secret. The secret is in the fragment of the printed URL, after
//! the `#`, so it never appears in the request for the page, nor in a log
//! (`docs/internals/design/front-ends.md`).
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod calls;
mod cluster;
mod connections;
mod files;
pub mod local_page;
mod server;

use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;

use anyhow::Context;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use tenure_ctl::options::Options;
use tenure_ctl::stderr;
use tenure_ctl::stdout::print_line;
use tokio::net::TcpListener;

use self::cluster::Cluster;
pub use self::server::ReadZnode;

const DEFAULT_PORT: u16 = 22334;
const SECRET_BYTES: usize = 16;

/// Arguments of `tenure console`.
#[derive(Clone, Debug, clap::Args)]
pub struct ConsoleArguments {
    /// The local port; 0 for any free port
    #[arg(long, default_value_t = DEFAULT_PORT)]
    port: u16,
    #[command(flatten)]
    options: Options,
}

/// Runs `tenure console`: prints the console's URL, and serves until the process is stopped.
pub fn main(arguments: ConsoleArguments, znodes: ReadZnode) -> ExitCode {
    let ConsoleArguments { port, options } = arguments;
    // Prompt for a missing password now, not when the page is opened.
    let _ = options.credentials();
    let endpoints = match options.endpoints() {
        Ok(endpoints) => endpoints.to_vec(),
        Err(failure) => {
            stderr::print_line(&failure.to_string());
            return ExitCode::FAILURE;
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.context("cannot start").and_then(|runtime| {
        runtime.block_on(async {
            let console = Console::open(options, endpoints, port).await?;
            print_line(&format!("The console is at {} (Ctrl-C to stop)", console.address()));
            console.serve(znodes).await
        })
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            stderr::print_line(&format!("Error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// The console's HTTP server, bound to its port.
pub struct Console {
    listener: TcpListener,
    port: u16,
    secret: String,
    cluster: Cluster,
}

impl Console {
    /// Binds the console to `port` on 127.0.0.1, or to any free port if `port` is 0, and generates
    /// its secret.
    ///
    /// Fails if the port cannot be bound, or if the OS provides no random bytes.
    pub async fn open(
        options: Options,
        endpoints: Vec<String>,
        port: u16,
    ) -> anyhow::Result<Console> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let listener = TcpListener::bind(address).await;
        let listener =
            listener.with_context(|| format!("cannot listen on {address} (see --port)"))?;
        let port = listener.local_addr().context("the socket has no address")?.port();
        let mut secret = [0; SECRET_BYTES];
        SystemRandom::new()
            .fill(&mut secret)
            .ok()
            .context("cannot get random bytes from the OS")?;
        let secret = BASE64_URL_SAFE_NO_PAD.encode(secret);
        Ok(Console { listener, port, secret, cluster: Cluster::new(options, endpoints) })
    }

    /// The URL to open in a browser. It includes the secret that authorizes the browser's requests.
    pub fn address(&self) -> String {
        format!("http://{}:{}/#key={}", Ipv4Addr::LOCALHOST, self.port, self.secret)
    }

    /// Serves the console's web page and the API calls that it makes, until the process exits.
    ///
    /// # Errors
    ///
    /// Fails if the HTTP server stops with an I/O error.
    pub async fn serve(self, znodes: ReadZnode) -> anyhow::Result<()> {
        let Console { listener, port, secret, cluster } = self;
        server::run(listener, port, &secret, cluster, znodes).await.context("the server failed")
    }
}

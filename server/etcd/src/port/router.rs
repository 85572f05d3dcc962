//! Routes the requests on the client port to the gRPC services and the HTTP endpoints.
//!
//! The middleware around gRPC calls is written as plain functions. As layers of a router, each step
//! would cost every call a box and a clone of all inner layers, in total a sixth of the cost of a
//! small read.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{Request, Response};
use hyper::body::Incoming;
use tenure_net::ConnectionSlot;
use tenure_net::tls::Stream;
use tenure_service::activity::{Origin, Protocol};
use tenure_service::admission::memory_budget::{Client, Reservation};
use tenure_service::{Draining, RequestContext};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};

use crate::auth::{identify, is_anybody};
use crate::convert::to_status;
use crate::grpc::cancellation::{Cancellation, refuse};
use crate::grpc::chunked_body;
use crate::grpc::compat;
use crate::grpc::oversize;
use crate::grpc::request_body::Counted;
use crate::grpc::response_body::{Call, PendingResponse, ResponseBody};
use crate::grpc::unary;
use crate::handle::Handle;
use crate::http::cors::{Cors, Security};
use crate::http::debugging;
use crate::http::endpoints::{self, AtMetricsUrl};
use crate::http::gateway::websocket::{self, Post, Upgrade};
use crate::http::gateway::{self, Input};
use crate::http::health;
use crate::methods::{KEEP_ALIVE, WATCH};
use crate::metrics::{Metered, MeteredCall};
use crate::options::Options;
use crate::port::draining::Refusal;
use crate::port::handlers::Handlers;
use crate::services::kv::KvService;
use crate::services::shared_ranges::SharedRanges;
use crate::services::watch::WatchServer;

type CallRequest = Request<Metered<Counted<Input>>>;

/// The gRPC services and HTTP endpoints, which all connections share.
pub(crate) struct Services {
    handle: Handle,
    handlers: Arc<Handlers>,
    health: HealthServer<HealthService>,
    endpoints: Router,
    max_message_bytes: usize,
    cors: Arc<Cors>,
    /// Whether a client without a token is authenticated by its TLS certificate, with the common
    /// name as the user name.
    client_cert_auth: bool,
    /// Whether the JSON gateway is enabled.
    enable_grpc_gateway: bool,
}

impl Services {
    pub(crate) fn new(handle: &Handle, options: &Options, reporter: HealthReporter) -> Services {
        let max_bytes = oversize::max_message_bytes(handle.service.max_request_bytes());
        let transfer_timeout = Duration::from_millis(options.election_timeout_ms * 2);
        let quota_bytes =
            options.quota_bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
        let ranges = SharedRanges::default();
        let handlers =
            Handlers { ranges, transfer_timeout, quota_bytes, max_message_bytes: max_bytes };
        let health = HealthServer::new(HealthService::from_health_reporter(reporter));
        let encoding = compat::ENCODING;
        // A probe wants to hear of a draining member at once.
        let mut of_probes = handle.clone();
        of_probes.service.context_mut().patience = Some(Duration::MAX);
        let endpoints = endpoints::router(handle.clone())
            .merge(health::router(of_probes))
            .merge(debugging::router(handle.clone(), options.on_log_level.clone()));
        Services {
            handle: handle.clone(),
            handlers: Arc::new(handlers),
            health: health.accept_compressed(encoding).send_compressed(encoding),
            endpoints: endpoints.fallback(async || endpoints::no_page()).with_state(()),
            max_message_bytes: max_bytes,
            cors: Arc::new(Cors::new(&options.cors, &options.host_whitelist)),
            client_cert_auth: options.client_cert_auth,
            enable_grpc_gateway: options.enable_grpc_gateway,
        }
    }

    /// Responds to a request to the JSON gateway. As in etcd, the gateway does not authenticate a
    /// client by its certificate.
    async fn serve_json(
        self: &Arc<Self>,
        reserved: Arc<Reservation>,
        patience: Option<Duration>,
        request: Request<Body>,
    ) -> Response<Body> {
        let call = async |request: Request<Input>| match self.find(request.uri().path()) {
            Some(service) => {
                let Ok(response) =
                    self.respond(service, reserved.clone(), None, patience, request).await;
                response
            }
            None => compat::unknown_service(request.uri().path()).into_http(),
        };
        gateway::serve(self.handle.service.pool(), &reserved, self.max_message_bytes, request, call)
            .await
    }

    /// Serves a gRPC call with all middleware: metrics, cancellation, memory accounting,
    /// authentication and chunked responses.
    ///
    /// This is not an `async fn`, and the steps do not wrap each other: each such layer would hold
    /// another copy of the whole request, and that copying would take a tenth of the time of a
    /// small read.
    fn respond(
        self: &Arc<Self>,
        service: Service,
        reserved: Arc<Reservation>,
        common_name: Option<Arc<str>>,
        patience: Option<Duration>,
        request: Request<Input>,
    ) -> Call {
        let counted = self.begin_record(reserved.client(), &request);
        let mut context = RequestContext::new(reserved.client().clone());
        context.patience = patience;
        context.recording = counted.as_ref().map(|call| call.recording.clone());
        let cancellation = Cancellation::new(
            request.headers(),
            request.uri().path(),
            self.handle.service.fitness(),
        );
        if let Ok(Some(cancellation)) = &cancellation {
            context.deadline = cancellation.deadline;
        }
        let mut handle = self.handle.for_request(context, common_name);
        let is_stream = matches!(service, Service::Watch) || request.uri().path() == KEEP_ALIVE;
        let request = request.map(|body| {
            let body = Counted::new(body, reserved, self.max_message_bytes);
            Metered::request(
                if is_stream { body.streaming() } else { body },
                counted.as_ref(),
                is_stream,
            )
        });
        let call: Call = if let Err(status) = &cancellation {
            Box::pin(refuse(request, status.clone()))
        } else if is_anybody(&handle.service, request.headers()) {
            if handle.common_name.is_some() {
                let user = handle.credentials(request.headers()).certificate_user();
                handle.service.context_mut().set_caller(user);
            }
            self.call(service, handle, request)
        } else {
            Box::pin(self.clone().call_as_user(service, handle, request))
        };
        Box::pin(async move {
            let reply = async {
                let Ok(response) = call.await;
                chunked_body::unfold(response)
            };
            let response = match cancellation {
                Ok(None) | Err(_) => reply.await,
                Ok(Some(cancellation)) => cancellation.apply(reply).await,
            };
            Ok(match counted {
                Some(call) => call.respond(response),
                None => response,
            })
        })
    }

    /// Begins the metrics and the record of a call. Health checks and unknown methods have neither.
    fn begin_record(&self, client: &Client, request: &Request<Input>) -> Option<MeteredCall> {
        let protocol =
            if let Input::Grpc(_) = request.body() { Protocol::Grpc } else { Protocol::Http };
        let origin = Origin::new(client.address(), protocol);
        let recorder = self.handle.service.recorder();
        let call = self.handle.metrics.calls.begin(request.uri().path(), recorder, origin)?;
        if recorder.options().tracer.is_some() {
            let header = request.headers().get("traceparent");
            call.recording.lock().trace_parent =
                header.and_then(|it| it.to_str().ok()).map(Into::into);
        }
        Some(call)
    }

    async fn call_as_user(
        self: Arc<Self>,
        service: Service,
        mut handle: Handle,
        request: CallRequest,
    ) -> Result<Response<Body>, Infallible> {
        let credentials = handle.credentials(request.headers());
        if let Err(status) = identify(&mut handle.service, request.uri().path(), &credentials).await
        {
            return Box::pin(refuse(request, status)).await;
        }
        self.call(service, handle, request).await
    }

    /// Passes a request to its handler. Uncompressed Range, Put and Txn calls take the unary fast
    /// path; all other calls go through tonic.
    fn call(&self, service: Service, handle: Handle, request: CallRequest) -> Call {
        let max_bytes = self.max_message_bytes;
        let identified_at = handle.service.caller().map(|_| Instant::now());
        let uncompressed_kv_method = if compat::is_plain(request.headers()) {
            request.uri().path().strip_prefix("/etcdserverpb.KV/")
        } else {
            None
        };
        match uncompressed_kv_method {
            Some("Range") => {
                let mut kv = self.handlers.kv(handle);
                unary::call(request, max_bytes, move |request| async move {
                    still_identified(&mut kv, request.metadata(), identified_at).await?;
                    Box::pin(kv.range(request)).await
                })
            }
            Some("Put") => {
                let mut kv = self.handlers.kv(handle);
                unary::call(request, max_bytes, move |request| async move {
                    still_identified(&mut kv, request.metadata(), identified_at).await?;
                    Box::pin(kv.put(request)).await
                })
            }
            Some("Txn") => {
                let mut kv = self.handlers.kv(handle);
                unary::call(request, max_bytes, move |request| async move {
                    still_identified(&mut kv, request.metadata(), identified_at).await?;
                    Box::pin(kv.txn(request)).await
                })
            }
            Some(_) | None => {
                let handlers = self.handlers.clone();
                let call = async move |request: CallRequest| match service {
                    Service::Handlers => handlers.call(handle, request.map(Body::new)).await,
                    Service::Watch => WatchServer::new(handle, max_bytes).call(request).await,
                    Service::Health(mut health) => {
                        let Ok(response) = health.call(request).await;
                        response
                    }
                };
                Box::pin(async { Ok(compat::as_grpc_go(request, call).await) })
            }
        }
    }

    /// Returns the gRPC service that a path names, if it exists.
    fn find(&self, path: &str) -> Option<Service> {
        let (service, _) = compat::service_and_method(path)?;
        match service {
            name if Handlers::has_service(name) => Some(Service::Handlers),
            WATCH => Some(Service::Watch),
            HealthServer::<HealthService>::NAME => Some(Service::Health(self.health.clone())),
            _ => None,
        }
    }
}

/// Authenticates the caller again if the request's message has arrived long after its headers. The
/// client controls that delay, and its token may have become invalid in the meantime.
async fn still_identified(
    kv: &mut KvService,
    metadata: &MetadataMap,
    identified_at: Option<Instant>,
) -> Result<(), Status> {
    const PROMPTLY: Duration = Duration::from_millis(10);
    if identified_at.is_some_and(|at| at.elapsed() > PROMPTLY) {
        // All KV methods have the same access rule, so any of their paths will do. The future is
        // boxed to keep that of the usual request small.
        let credentials = kv.handle.credentials(metadata.as_ref());
        Box::pin(identify(&mut kv.handle.service, "/etcdserverpb.KV/Range", &credentials)).await?;
    }
    Ok(())
}

/// The gRPC service that a call is routed to.
enum Service {
    /// Any of the services in [`Handlers`].
    Handlers,
    Watch,
    Health(HealthServer<HealthService>),
}

/// The kinds of traffic that a listener serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Both gRPC and the HTTP endpoints.
    All,
    /// Only gRPC.
    Grpc,
    /// Only the HTTP endpoints, including the JSON gateway.
    Http,
    /// Only `/metrics`, `/health`, `/livez` and `/readyz`.
    Probes,
}

/// The hyper service of one connection: the shared services, and the state of that connection.
pub(crate) struct ConnectionServices {
    services: Arc<Services>,
    /// The common name in the client's certificate, if the client has a certificate and
    /// certificates identify users.
    common_name: Option<Arc<str>>,
    security: Security,
    upgrade: Upgrade,
    scope: Scope,
    /// The connection's entry in the `ConnectionLimiter`, which chooses a connection to evict when
    /// too many are open.
    slot: Arc<ConnectionSlot>,
    client: Arc<Client>,
    /// The request for a GOAWAY. The connection's task drops its receiver when it has complied.
    go_away: watch::Sender<()>,
}

impl ConnectionServices {
    /// Creates the service for a newly accepted connection.
    pub(crate) fn new(
        services: &Arc<Services>,
        stream: &Stream,
        scope: Scope,
        slot: Arc<ConnectionSlot>,
        client: Arc<Client>,
    ) -> ConnectionServices {
        let certificate = services.client_cert_auth.then(|| stream.certificate()).flatten();
        // As in etcd, a certificate without a common name identifies a user without roles, who has
        // more rights than an anonymous caller.
        let common_name = certificate.as_ref().map(|it| it.common_name().unwrap_or_default());
        ConnectionServices {
            services: services.clone(),
            common_name: common_name.map(Into::into),
            security: match stream.certificate() {
                Some(_) => Security::Certified,
                None if stream.is_encrypted() => Security::Encrypted,
                None => Security::Plain,
            },
            upgrade: Upgrade::default(),
            scope,
            slot,
            client,
            go_away: watch::Sender::new(()),
        }
    }

    /// Returns a receiver that changes when the connection should be shut down gracefully.
    pub(crate) fn go_away(&self) -> watch::Receiver<()> {
        self.go_away.subscribe()
    }

    /// Returns the cell that holds the WebSocket session, if the client upgrades this connection.
    /// The session runs after the HTTP connection has ended.
    pub(crate) fn upgrade(&self) -> Upgrade {
        self.upgrade.clone()
    }

    fn open_websocket(
        &self,
        reserved: Arc<Reservation>,
        request: Request<Incoming>,
    ) -> Response<Body> {
        let services = self.services.clone();
        let of_call = reserved.clone();
        let post: Post = Box::new(|request| {
            Box::pin(async move { services.serve_json(of_call, None, request).await })
        });
        self.upgrade.accept(request, reserved, self.services.max_message_bytes, post)
    }

    /// Responds to a request that is not a gRPC call: one for the JSON gateway or for an HTTP
    /// endpoint.
    fn serve_http(&self, reserved: Arc<Reservation>, mut request: Request<Incoming>) -> Call {
        let fitness = self.services.handle.service.fitness();
        let is_steered = fitness.draining() == Draining::All && fitness.may_drain_soon();
        let patience = is_steered.then_some(Duration::MAX);
        let services = self.services.clone();
        if services.enable_grpc_gateway && gateway::is_for(request.uri().path()) {
            if websocket::is_requested(&request) {
                let response = self.open_websocket(reserved, request);
                return Box::pin(async { Ok(response) });
            }
            return Box::pin(async move {
                Ok(services.serve_json(reserved, patience, request.map(Body::new)).await)
            });
        }
        if !endpoints::is_listed(request.uri().path()) {
            let response = endpoints::not_found(&request).map(Body::new);
            return Box::pin(async { Ok(response) });
        }
        if self.scope == Scope::Probes {
            request.extensions_mut().insert(AtMetricsUrl);
        }
        request.extensions_mut().insert(Origin::new(self.client.address(), Protocol::Http));
        let reply = services.endpoints.clone().call(request);
        Box::pin(async { Ok(reply.await?.map(Body::new)) })
    }

    fn respond(&self, reserved: Arc<Reservation>, mut request: Request<Incoming>) -> Call {
        crate::grpc::once::resolve_path(&mut request);
        let path = request.uri().path();
        let is_call = compat::is_call(request.version(), request.headers());
        let service = if is_call { self.services.find(path) } else { None };
        let is_served = match self.scope {
            Scope::All => true,
            Scope::Grpc => service.is_some(),
            Scope::Http => service.is_none(),
            Scope::Probes => endpoints::is_for_probes(path),
        };
        if !is_served {
            return Box::pin(async { Ok(endpoints::no_page().map(Body::new)) });
        }
        if let Some(service) = service {
            let member = &self.services.handle.service;
            let refusal = Refusal::for_call(member, path, request.headers());
            let request = request.map(Input::Grpc);
            let common_name = self.common_name.clone();
            let patience = refusal.as_ref().map(|it| it.patience().unwrap_or(Duration::MAX));
            let call = self.services.respond(service, reserved, common_name, patience, request);
            let Some(refusal) = refusal else { return call };
            return refusal.wrap(call, member.clone(), self.go_away.clone());
        }
        // Probes address a member by any name, so the host whitelist does not apply to them.
        let admitted = if self.scope == Scope::Probes {
            self.services.cors.admit_origin(&request, self.security)
        } else {
            self.services.cors.admit(&request, self.security)
        };
        match admitted {
            Ok(readers) => {
                let response = self.serve_http(reserved, request);
                Box::pin(async { Ok(readers.mark(response.await?)) })
            }
            Err(response) => Box::pin(async { Ok(*response) }),
        }
    }
}

impl hyper::service::Service<Request<Incoming>> for ConnectionServices {
    type Response = Response<ResponseBody>;
    type Error = h2::Error;
    type Future = PendingResponse;

    fn call(&self, request: Request<Incoming>) -> PendingResponse {
        self.slot.on_request();
        let headers =
            request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
        match Reservation::begin(&self.client, headers) {
            Ok(reserved) => {
                PendingResponse::new(self.respond(reserved.clone(), request), Some(reserved))
            }
            Err(error) => {
                let is_call = compat::is_call(request.version(), request.headers());
                let refusal = to_status(error);
                let response =
                    if is_call { refusal.into_http() } else { gateway::failed(&refusal) };
                PendingResponse::new(Box::pin(async { Ok(response) }), None)
            }
        }
    }
}

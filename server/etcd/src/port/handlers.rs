//! Dispatches gRPC calls to their handlers.
//!
//! tonic's generated servers instantiate its codecs, streams and bodies for the message types of
//! every method. Here a message stays in encoded form until its handler needs it, so that this
//! generic code is compiled only once (`docs/internals/design/builds.md`).
//!
//! The handlers are inherent methods, and do not implement tonic's generated traits. With the
//! lifetime bounds that `async_trait` adds, the compiler proves again for every method that all the
//! server's types are `Send`, which doubles the time to compile this crate.

use std::pin::Pin;
use std::time::Duration;

use bytes::{Buf, Bytes};
use prost::Message;
use tenure_api::pb::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::tokio_stream::{self, Stream, StreamExt};
use tonic::server::{Grpc, ServerStreamingService, StreamingService};
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::auth::identify;
use crate::grpc::compat::ENCODING;
use crate::handle::Handle;
use crate::methods::{KEEP_ALIVE, with_table};
use crate::services::admin::AdminService;
use crate::services::auth::AuthService;
use crate::services::cluster::ClusterService;
use crate::services::election::ElectionService;
use crate::services::kv::KvService;
use crate::services::lease::LeaseService;
use crate::services::lock::LockService;
use crate::services::maintenance::MaintenanceService;
use crate::services::shared_ranges::SharedRanges;

/// The settings and caches of all gRPC services except Watch and Health.
pub(crate) struct Handlers {
    pub(crate) ranges: SharedRanges,
    /// See [`MaintenanceService`] for these two.
    pub(crate) transfer_timeout: Duration,
    pub(crate) quota_bytes: i64,
    /// Maximum size of a request message, in bytes.
    pub(crate) max_message_bytes: usize,
}

impl Handlers {
    /// Whether `name` is the full name of a service that `Handlers` implements.
    pub(crate) fn has_service(name: &str) -> bool {
        let of_etcd = |name| matches!(name, "KV" | "Lease" | "Cluster" | "Maintenance" | "Auth");
        name.strip_prefix("etcdserverpb.").is_some_and(of_etcd)
            || matches!(name, "v3lockpb.Lock" | "v3electionpb.Election" | "tenurepb.Admin")
    }

    /// Serves a call. An unknown method gets `Unimplemented` without a message, as from a generated
    /// server.
    pub(crate) async fn call(
        &self,
        handle: Handle,
        request: http::Request<Body>,
    ) -> http::Response<Body> {
        if request.uri().path() == KEEP_ALIVE {
            return self
                .grpc(ProstCodec::default())
                .streaming(KeepAlive(&self.lease(handle)), request)
                .await;
        }
        match find(request.uri().path()) {
            // On the wire a unary response is a stream of one message, so one code path serves
            // both.
            Some((path, method)) => {
                self.grpc(ErasedCodec)
                    .server_streaming(
                        Bound { handlers: self, handle: Some(handle), path, method },
                        request,
                    )
                    .await
            }
            None => Status::unimplemented("").into_http(),
        }
    }

    fn grpc<C: Codec>(&self, codec: C) -> Grpc<C> {
        let grpc = Grpc::new(codec).accept_compressed(ENCODING).send_compressed(ENCODING);
        grpc.max_decoding_message_size(self.max_message_bytes)
    }
}

/// The services for the request of a handle, by their names in the table of methods.
#[expect(clippy::unused_self, reason = "the table calls all in the same way")]
impl Handlers {
    pub(crate) fn kv(&self, handle: Handle) -> KvService {
        KvService { handle, ranges: self.ranges.clone() }
    }

    fn lease(&self, handle: Handle) -> LeaseService {
        LeaseService { handle }
    }

    fn cluster(&self, handle: Handle) -> ClusterService {
        ClusterService { handle }
    }

    fn maintenance(&self, handle: Handle) -> MaintenanceService {
        let Handlers { transfer_timeout, quota_bytes, .. } = *self;
        MaintenanceService { handle, transfer_timeout, quota_bytes }
    }

    fn auth(&self, handle: Handle) -> AuthService {
        AuthService { handle }
    }

    fn lock(&self, handle: Handle) -> LockService {
        LockService { handle }
    }

    fn election(&self, handle: Handle) -> ElectionService {
        ElectionService { handle }
    }

    fn admin(&self, handle: Handle) -> AdminService {
        AdminService { handle }
    }
}

/// The future that a handler returns.
type Reply<'a, T> = Pin<Box<dyn Future<Output = Result<Response<T>, Status>> + Send + 'a>>;
/// The type-erased stream of a call's response messages.
type Messages = Pin<Box<dyn Stream<Item = Result<Box<dyn Encode>, Status>> + Send>>;
/// The entry point of a method with a single request message: it decodes the message, and calls the
/// handler.
type Method = for<'a> fn(&'a Handlers, Handle, Request<Bytes>) -> Reply<'a, Messages>;

/// Defines the function `find`, which maps a gRPC path to the function that serves it. The input is
/// the table of methods from `with_table!`; rows without a handler are skipped.
macro_rules! handlers {
    ($(
        $path:literal $json:tt $rule:ident $kind:ident
        $(=> $shape:ident $service:ident.$handler:ident)?;
    )+) => {
        fn find(path: &str) -> Option<(&'static str, Method)> {
            match path {
                $($($path => Some(($path, |all, handle, request| {
                    let service = all.$service(handle);
                    adapt(request, |it| Box::pin(async move { service.$handler(it).await }), $shape)
                })),)?)+
                _ => None,
            }
        }
    };
}
with_table!(handlers);

fn adapt<'a, In: Message + Default, Out: 'static>(
    request: Request<Bytes>,
    handler: impl FnOnce(Request<In>) -> Reply<'a, Out>,
    shape: fn(Out) -> Messages,
) -> Reply<'a, Messages> {
    let (metadata, extensions, bytes) = request.into_parts();
    match In::decode(bytes) {
        Ok(message) => {
            let reply = handler(Request::from_parts(metadata, extensions, message));
            Box::pin(async move { Ok(reply.await?.map(shape)) })
        }
        Err(error) => Box::pin(std::future::ready(Err(Status::internal(error.to_string())))),
    }
}

fn unary(message: impl Message + 'static) -> Messages {
    Box::pin(tokio_stream::once(Ok(Box::new(message) as Box<dyn Encode>)))
}

fn stream<M: Message + 'static>(
    messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
) -> Messages {
    Box::pin(messages.map(|message| Ok(Box::new(message?) as Box<dyn Encode>)))
}

/// An adapter that exposes one gRPC method of `Handlers` as a tonic service.
struct Bound<'a> {
    handlers: &'a Handlers,
    /// `None` once the method has been called.
    handle: Option<Handle>,
    path: &'static str,
    method: Method,
}

impl<'a> ServerStreamingService<Bytes> for Bound<'a> {
    type Response = Box<dyn Encode>;
    type ResponseStream = Messages;
    type Future = Reply<'a, Messages>;

    /// Identifies the caller again, and calls the method. The message may have arrived long after
    /// the headers, and the caller may have lost its permissions since.
    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let Bound { handlers, path, method, .. } = *self;
        let mut handle = self.handle.take().expect("tonic calls a method once");
        Box::pin(async move {
            let credentials = handle.credentials(request.metadata().as_ref());
            identify(&mut handle.service, path, &credentials).await?;
            method(handlers, handle, request).await
        })
    }
}

struct KeepAlive<'a>(&'a LeaseService);

impl<'a> StreamingService<LeaseKeepAliveRequest> for KeepAlive<'a> {
    type Response = LeaseKeepAliveResponse;
    type ResponseStream = ReceiverStream<Result<LeaseKeepAliveResponse, Status>>;
    type Future = Reply<'a, Self::ResponseStream>;

    fn call(&mut self, request: Request<Streaming<LeaseKeepAliveRequest>>) -> Self::Future {
        Box::pin(self.0.lease_keep_alive(request))
    }
}

/// A response message of any type.
trait Encode: Send {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>);
}

impl<M: Message> Encode for M {
    fn encode_to(&self, buffer: &mut EncodeBuf<'_>) {
        self.encode(buffer).expect("the buffer grows");
    }
}

/// A codec that passes requests on as bytes, and encodes responses through `dyn Encode`.
struct ErasedCodec;

impl Codec for ErasedCodec {
    type Encode = Box<dyn Encode>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for ErasedCodec {
    type Item = Box<dyn Encode>;
    type Error = Status;

    fn encode(&mut self, message: Self::Item, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode_to(buffer);
        Ok(())
    }
}

impl Decoder for ErasedCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::compat::DESCRIPTORS;

    #[test]
    fn every_method_of_the_api_has_a_handler() {
        for service in DESCRIPTORS.services().filter(|service| service.name() != "Watch") {
            assert!(Handlers::has_service(service.full_name()), "{}", service.full_name());
            for method in service.methods() {
                let path = format!("/{}/{}", service.full_name(), method.name());
                assert_eq!(method.is_client_streaming(), path == KEEP_ALIVE, "{path}");
                assert_eq!(find(&path).is_some(), path != KEEP_ALIVE, "{path}");
            }
        }
    }
}

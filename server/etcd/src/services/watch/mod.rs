//! The Watch service.

mod codec;
mod stream;

use axum::body::Bytes;
use axum::http;
use http_body::Body as HttpBody;
use prost::Message;
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::etcdserverpb::watch_create_request::FilterType;
use tenure_api::pb::etcdserverpb::watch_request::RequestUnion;
use tenure_replica::Failure;
use tenure_service::activity::{Class, Origin};
use tenure_service::watch::Requests;
use tenure_service::{Error, Service};
use tenure_store::watch::{WatchFilter, WatchRequest};
use tenure_store::{Access, Rejection, UserRejection};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codec::Codec;
use tonic::codegen::StdError;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use self::stream::WatchStream;
use crate::auth::Credentials;
use crate::convert::{rejected, set_error};
use crate::grpc::cancellation::{refuse_stream, requires_leader};
use crate::grpc::compat;
use crate::handle::Handle;
use crate::methods::WATCH_STREAM;

/// The server of the Watch service. It encodes its responses itself, since tonic would encode each
/// response as a whole.
pub(crate) struct WatchServer {
    handle: Handle,
    max_request_bytes: usize,
}

impl WatchServer {
    pub(crate) fn new(handle: Handle, max_request_bytes: usize) -> WatchServer {
        WatchServer { handle, max_request_bytes }
    }

    /// Responds to a gRPC call.
    pub(crate) async fn call<B>(self, request: http::Request<B>) -> http::Response<Body>
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        if request.uri().path() != WATCH_STREAM {
            return Status::unimplemented("").into_http();
        }
        let (head, body) = request.into_parts();
        let is_compressed = !compat::is_plain(&head.headers);
        let decoder = ProstCodec::<pb::WatchResponse, pb::WatchRequest>::default().decoder();
        let encoding = is_compressed.then_some(compat::ENCODING);
        let requests =
            Streaming::new_request(decoder, body, encoding, Some(self.max_request_bytes));
        let request =
            Request::from_parts(MetadataMap::from_headers(head.headers), head.extensions, requests);
        match self.open(request, is_compressed).await {
            Ok(stream) => compat::response(Body::new(stream), is_compressed),
            Err(status) => status.into_http(),
        }
    }

    async fn open(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
        is_compressed: bool,
    ) -> Result<WatchStream, Status> {
        if let Err(status) = self.handle.admit(&request) {
            return Err(refuse_stream(request.into_inner(), status).await);
        }
        // Fail unless this member has caught up since its start. Otherwise a watch from the current
        // revision would receive old events while the member catches up.
        if let Err(status) = self.handle.state().await {
            return Err(refuse_stream(request.into_inner(), status).await);
        }
        let context = self.handle.service.context();
        let (stream, responses) = self.handle.service.watches().open(context);
        let mut handle = self.handle.unrecorded();
        // An open stream ends by its own rules when the member drains.
        handle.service.context_mut().patience = None;
        let reading = serve(request, stream, handle.clone(), context.origin());
        let reader = context.spawn(reading).abort_handle();
        Ok(WatchStream::new(responses, handle, reader, is_compressed))
    }
}

/// Serves a client's watch requests, and ends the stream if the member drains its streams. The
/// response stream stays open when the requests end.
async fn serve(
    request: Request<Streaming<pb::WatchRequest>>,
    mut stream: Requests,
    handle: Handle,
    origin: Origin,
) {
    let credentials = handle.credentials(request.metadata().as_ref());
    let service = handle.service;
    let requires_leader = requires_leader(request.metadata().as_ref());
    let reading = read(request.into_inner(), &mut stream, &service, &credentials, origin);
    tokio::select! {
        biased;
        Err(why) = reading => stream.end(why),
        () = service.fitness().streams_end() => {
            // Clients resume a watch after any `Unavailable` but `NoLeader`.
            stream.finish(if requires_leader { Failure::NoLeader.into() } else { Error::Draining });
        }
    }
}

/// Reads a client's watch requests, and forwards them to its stream in the watch dispatcher.
async fn read(
    mut requests: Streaming<pb::WatchRequest>,
    stream: &mut Requests,
    service: &Service,
    credentials: &Credentials,
    origin: Origin,
) -> Result<(), Error> {
    loop {
        stream.ready().await?;
        let Ok(Some(request)) = requests.message().await else { return Ok(()) };
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                let request = parse(&create);
                let mut recording = service.recorder().begin(
                    origin.clone(),
                    "WatchCreate",
                    Class::Read,
                    Instant::now(),
                );
                recording.set_range(&request.key, &request.range_end);
                recording.request_bytes = create.encoded_len() as u64;
                let authorized_at = service.users().borrow().changes();
                if let Some(why) = denial(service, credentials, &request).await? {
                    set_error(&mut recording, &rejected(Rejection::User(why)));
                    stream.refuse(why);
                } else {
                    recording.succeed();
                    stream.create(request, authorized_at);
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => stream.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => stream.request_progress(),
            // As in etcd, an empty request is ignored.
            None => {}
        }
    }
}

/// Returns the reason for which the caller may not create a watch, or `None` if there is no such
/// reason.
///
/// As in etcd, a negative start revision is reported in preference to a denial.
async fn denial(
    service: &Service,
    credentials: &Credentials,
    request: &WatchRequest,
) -> Result<Option<UserRejection>, Error> {
    if !service.is_auth_enabled() || request.start_revision < 0 {
        return Ok(None);
    }
    let service = match credentials.apply_to(service).await {
        Err(error) if error == Error::INVALID_TOKEN => {
            return Ok(Some(UserRejection::InvalidToken));
        }
        service => service?,
    };
    let (state, _) = service.state().await?;
    // In a watch, an empty key stands for the lowest key.
    let key: &[u8] = if request.key.is_empty() { &[0] } else { &request.key };
    match state.permit(service.caller(), Access::Range { key, range_end: &request.range_end }) {
        Err(Rejection::User(why)) => Ok(Some(why)),
        Ok(()) | Err(_) => Ok(None),
    }
}

fn parse(request: &pb::WatchCreateRequest) -> WatchRequest {
    let leaves_out = |kind: FilterType| request.filters.contains(&kind.into());
    WatchRequest {
        filter: WatchFilter {
            no_put: leaves_out(FilterType::Noput),
            no_delete: leaves_out(FilterType::Nodelete),
        },
        // The keys are copied: as slices they would keep the whole request message in memory.
        key: Bytes::copy_from_slice(&request.key),
        range_end: Bytes::copy_from_slice(&request.range_end),
        start_revision: request.start_revision,
        watch_id: request.watch_id,
        progress_notify: request.progress_notify,
        prev_kv: request.prev_kv,
        fragment: request.fragment,
    }
}

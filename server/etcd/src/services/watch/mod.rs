//! The Watch service.

mod codec;
mod stream;

use axum::body::Bytes;
use axum::http;
use http_body::Body as HttpBody;
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::etcdserverpb::watch_create_request::FilterType;
use tenure_api::pb::etcdserverpb::watch_request::RequestUnion;
use tenure_service::admission::memory_budget;
use tenure_service::watch::Requests;
use tenure_service::{Error, Service};
use tenure_store::watch::{WatchFilter, WatchRequest};
use tenure_store::{Access, Rejection, UserRejection};
use tonic::body::Body;
use tonic::codec::Codec;
use tonic::codegen::StdError;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use self::stream::WatchStream;
use crate::auth::Credentials;
use crate::grpc::compat;
use crate::handle::Handle;

/// The Watch service. It encodes its responses itself, since the library would encode each as a
/// whole.
#[derive(Clone)]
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
        if request.uri().path() != "/etcdserverpb.Watch/Watch" {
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
        self.handle.admit(&request)?;
        // A watch from now on would otherwise get old events when this member catches up.
        self.handle.state().await?;
        let (stream, responses) = self.handle.service.watches().open();
        let credentials = Credentials::of(&request);
        let reading = read(request.into_inner(), stream, self.handle.service.clone(), credentials);
        let reader = memory_budget::spawn(reading).abort_handle();
        Ok(WatchStream::new(responses, self.handle.clone(), reader, is_compressed))
    }
}

/// Forwards a client's requests. The end of the requests does not end the stream.
async fn read(
    mut requests: Streaming<pb::WatchRequest>,
    mut stream: Requests,
    service: Service,
    credentials: Credentials,
) {
    let forward = async {
        loop {
            stream.ready().await?;
            let Ok(Some(request)) = requests.message().await else { return Ok(()) };
            match request.request_union {
                Some(RequestUnion::CreateRequest(create)) => {
                    let request = parse(&create);
                    match denial(&service, &credentials, &request).await? {
                        None => stream.create(request),
                        Some(why) => stream.refuse(why),
                    }
                }
                Some(RequestUnion::CancelRequest(cancel)) => stream.cancel(cancel.watch_id),
                Some(RequestUnion::ProgressRequest(_)) => stream.request_progress(),
                // As etcd.
                None => {}
            }
        }
    };
    if let Err(why) = forward.await {
        stream.end(why);
    }
}

/// Why the client may not have a watch. As in etcd, that is checked when the watch is created, and
/// an invalid start first.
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
    // For watches an empty key is the first of all.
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
        // Copies: as parts of the message they would keep all of it in memory.
        key: Bytes::copy_from_slice(&request.key),
        range_end: Bytes::copy_from_slice(&request.range_end),
        start_revision: request.start_revision,
        watch_id: request.watch_id,
        progress_notify: request.progress_notify,
        prev_kv: request.prev_kv,
        fragment: request.fragment,
    }
}

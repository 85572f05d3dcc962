//! The mapping from each request type to its response type.

use crate::tables::keys::command::KeyResponse;
use crate::tables::znodes::TreeCommand;
use crate::{
    ClusterCommand, Command, DeleteRangeRequest, DeleteRangeResponse, KeyCommand, LeaseCommand,
    LeaseResponse, PutRequest, PutResponse, QuotaCommand, Response, TxnRequest, TxnResponse,
    UserCommand,
};

/// A request that is executed as a [`Command`], with the type of its response.
pub trait Operation: Into<Command> {
    /// The type of the response.
    type Output;

    /// Extracts the typed response; `None` if `response` belongs to a request of another kind.
    fn output(response: Response) -> Option<Self::Output>;
}

macro_rules! operation {
    ($request:ident => $output:ty, $constructor:expr, $pattern:pat => $value:expr) => {
        impl From<$request> for Command {
            fn from(request: $request) -> Command {
                $constructor(request)
            }
        }

        impl Operation for $request {
            type Output = $output;

            fn output(response: Response) -> Option<$output> {
                match response {
                    $pattern => Some($value),
                    _ => None,
                }
            }
        }
    };
}

operation!(PutRequest => PutResponse, Command::put, Response::Keys(KeyResponse::Put(it)) => it);
operation!(
    DeleteRangeRequest => DeleteRangeResponse,
    Command::delete_range,
    Response::Keys(KeyResponse::DeleteRange(it)) => it
);
operation!(TxnRequest => TxnResponse, Command::txn, Response::Keys(KeyResponse::Txn(it)) => it);
operation!(KeyCommand => KeyResponse, Command::Keys, Response::Keys(it) => it);
operation!(LeaseCommand => LeaseResponse, Command::Leases, Response::Leases(it) => it);
operation!(ClusterCommand => (), Command::Cluster, Response::Cluster => ());
operation!(QuotaCommand => (), Command::Quotas, Response::Cluster => ());
operation!(UserCommand => (), Command::Users, Response::Users => ());
operation!(TreeCommand => (), Command::Znodes, Response::Znodes => ());

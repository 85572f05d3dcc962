//! Marker traits that only `capabilities!` implements. Each optional trait requires its marker, so
//! an implementation that a member would never call does not compile.

macro_rules! markers {
    ($($name:ident)*) => {$(
        #[diagnostic::on_unimplemented(
            message = "`{Self}` implements this trait, but does not list it",
            note = "add the trait to `capabilities!` in `StateMachine::CAPABILITIES`"
        )]
        pub trait $name {}
    )*};
}

markers!(SlowCommands OwnStorage Incremental Files Repair Space ClusterHooks);

/// Lists the [optional traits](crate::capability) of a machine, as the value of
/// [`StateMachine::CAPABILITIES`](crate::StateMachine::CAPABILITIES).
///
/// ```text
/// capabilities!(Database: OwnStorage, SlowCommands).with_sessions()
/// capabilities!(impl[T: Row] Table<T>: Space)      // generic parameters go in square brackets
/// ```
///
/// A trait that is not listed cannot be implemented:
///
/// ```compile_fail,E0277
/// # use tenure_raft::Index;
/// # use tenure_replica::{Context, StateMachine, capability::OwnStorage};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// struct Database;
///
/// impl StateMachine for Database {
///     // No CAPABILITIES.
/// #   type Command = ();
/// #   type Output = ();
/// #   fn apply(&mut self, _: &mut Context, _: &()) {}
/// #   tenure_replica::serde_snapshots!();
/// }
///
/// impl OwnStorage for Database {
///     fn applied_index(&self) -> Index { Index(0) }
/// }
/// ```
#[macro_export]
macro_rules! capabilities {
    (@add SlowCommands $list:ident) => { $list.with_slow_commands() };
    (@add OwnStorage $list:ident) => { $list.with_own_storage() };
    (@add Incremental $list:ident) => { $list.with_incremental() };
    (@add Files $list:ident) => { $list.with_files() };
    (@add Repair $list:ident) => { $list.with_repair() };
    (@add Space $list:ident) => { $list.with_space() };
    (@add ClusterHooks $list:ident) => { $list.with_cluster_hooks() };
    (@mark $name:ident [$($generics:tt)*] $machine:ty) => {
        #[allow(non_local_definitions)]
        impl<$($generics)*> $crate::capability::listed::$name for $machine {}
    };
    (impl $generics:tt $machine:ty: $($name:ident),+ $(,)?) => {{
        $($crate::capabilities!(@mark $name $generics $machine);)+
        let list = $crate::Capabilities::<$machine>::new();
        $(let list = $crate::capabilities!(@add $name list);)+
        list
    }};
    ($machine:ty: $($name:ident),+ $(,)?) => {
        $crate::capabilities!(impl[] $machine: $($name),+)
    };
}

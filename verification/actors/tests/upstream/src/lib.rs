//! stateright's examples, each with a function that makes its private model available to tests.

/// Declares a module with the source of an example. Further items in it can use the example's private ones.
macro_rules! example {
    ($module:ident, $file:literal, $($item:item)*) => {
        #[allow(unused, private_interfaces, clippy::all, clippy::unwrap_used, reason = "stateright's code")]
        pub mod $module {
            include!(concat!(env!("OUT_DIR"), "/", $file));
            $($item)*
        }
    };
}

/// The function `model(clients, servers)` of an example that implements a register.
macro_rules! register_model {
    ($configuration:ident) => {
        pub fn model(
            client_count: usize,
            server_count: usize,
        ) -> ActorModel<
            impl quorate::checking::model::actors::ModelActor,
            impl Send + Sync + 'static,
            LinearizabilityTester<Id, Register<Value>>,
        > {
            let configuration = $configuration {
                client_count,
                server_count,
                network: Network::new_unordered_nonduplicating([]),
            };
            configuration.into_model()
        }
    };
}

example!(paxos, "paxos.rs", register_model!(PaxosModelCfg););

example!(
    single_copy,
    "single-copy-register.rs",
    register_model!(SingleCopyModelCfg);
);

example!(
    abd,
    "linearizable-register.rs",
    register_model!(AbdModelCfg);
    pub fn server(index: usize, servers: usize) -> AbdActor {
        let peers = model_peers(index, servers);
        AbdActor { peers }
    }
);

example!(
    lww,
    "lww-register.rs",
    /// Two actors, which make random choices and send messages to themselves. The boundary makes the model finite.
    pub fn model() -> ActorModel<impl quorate::checking::model::actors::ModelActor> {
        use stateright::Checker;
        // The example returns its model only inside of a checker.
        let checker = build_checker(2).target_max_depth(1).spawn_bfs().join();
        checker.model().clone().within_boundary(|_, state| {
            let is_early = |actor: &LwwActorState| {
                actor.local_clock == 1000 && actor.maximum_used_clock <= 1001
            };
            state.network.len() <= 3 && state.actor_states.iter().all(|actor| is_early(actor))
        })
    }
);

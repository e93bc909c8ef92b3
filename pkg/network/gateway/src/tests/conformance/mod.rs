//! The published behaviours of the Gateway API and of Ingress, each as objects with the conditions and responses that
//! they lead to. `table.tsv` has their names.

mod addresses;
mod annotations;
pub mod certificates;
mod filters;
mod gateways;
mod grpc;
mod guards;
mod ingresses;
mod listeners;
mod matching;
mod nginx_class;
mod references;
mod routes;
pub mod short_form;
mod stories;
mod table;
mod traefik_class;
mod world;

use self::world::World;

/// What a user does, and what follows.
struct Step {
    /// YAML documents, created or replaced. See [`World`] for what is there already.
    objects: &'static str,
    /// Lines with conditions or requests; see [`world::World::expect`].
    expected: &'static str,
}

struct Case {
    name: &'static str,
    steps: &'static [Step],
}

/// Declares the topics, each with a test for its cases. The last one is about clusters with a pool of addresses.
macro_rules! topics {
    ($($topic:ident),*; $pooled:ident) => {
        const ALL: &[&[Case]] = &[$($topic::CASES,)* $pooled::CASES];

        $(#[tokio::test]
        async fn $topic() {
            run($topic::CASES, false).await;
        })*

        #[tokio::test]
        async fn $pooled() {
            run($pooled::CASES, true).await;
        }
    };
}

topics!(gateways, listeners, references, routes, matching, filters, grpc, ingresses, annotations, guards, nginx_class, traefik_class; addresses);

async fn run(cases: &[Case], has_pool: bool) {
    for case in cases {
        let world = World::new(has_pool).await;
        for (index, step) in case.steps.iter().enumerate() {
            world.apply(step.objects);
            if let Err(difference) = world.expect(step.expected).await {
                panic!("{}, step {index}: {difference}", case.name);
            }
        }
        world.stop().await;
    }
}

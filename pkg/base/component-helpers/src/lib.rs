//! Rules and views of API objects that several loops share, so that the loops cannot disagree about them.
//!
//! A view has only the fields that loops read, because a cache holds it for every object. A loop that needs a second
//! view of a resource says why in the comment of its type.
//!
//! It must not know its callers, and it writes nothing. Start reading at [`meta`].

pub mod crds;
pub mod gateways;
pub mod helm;
pub mod ingress_classes;
pub mod meta;
pub mod namespaces;
pub mod nodes;
pub mod scheduling;
pub mod services;

client::compiled_here! {
    read:
        crds::CustomResourceDefinition,
        gateways::Gateway,
        gateways::GatewayClass,
        helm::HelmChartConfig,
        ingress_classes::IngressClass,
        meta::PartialObjectMetadata,
        namespaces::Namespace,
        nodes::Node,
        services::EndpointSlice,
        services::Service;
}

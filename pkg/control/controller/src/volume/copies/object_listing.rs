//! Lists the objects that go with the backups of a namespace, all at one revision of the store.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use client::{Client, Detail};
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use jiff::Timestamp;
use kube::api::{ListParams, VersionMatch};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};
use volume_api::backup_objects::{ObjectsWriter, PackedObjects};

use super::helm;
use super::object_selection::{self as selection, ClaimUsers, LastRecords, full_name};
use crate::discovery::{DiscoveredResource, DiscoveryResult, discover};
use crate::skeleton::{Error, is_not_found};

/// The number of objects in memory at a time. Secrets, ConfigMaps and definitions may have a megabyte each.
const PAGE: u32 = 100;
const PAGE_OF_LARGE: u32 = 16;
const LARGE: [&str; 3] = ["secrets", "configmaps", "customresourcedefinitions"];
/// A custom resource's webhook for conversions may not answer.
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
const LISTING_LIMIT: Duration = Duration::from_secs(120);
const HELM_DRIVERS: [&str; 2] = ["secrets", "configmaps"];
const SYSTEM: &str = "kube-system";

type Pages = BoxStream<'static, kube::Result<Value>>;

pub struct ListedObjects {
    pub packed: PackedObjects,
    pub users: ClaimUsers,
    pub unlisted: Vec<String>,
}

/// A part of a resource.
#[derive(Clone, Copy)]
enum ObjectScope<'a> {
    All,
    Labels(&'static str),
    Name(&'a str),
    /// The objects that the releases of the namespace have installed outside of it.
    Installed,
}

struct ObjectLister<'a> {
    client: &'a Client,
    namespace: &'a str,
    /// The first answer sets it.
    revision: Option<u64>,
    deadline: Instant,
    writer: ObjectsWriter,
    /// The UIDs of the saved objects.
    saved: HashSet<String>,
    /// The full names of those of their resources that may have a definition.
    resources: BTreeSet<String>,
    unlisted: BTreeSet<String>,
    users: ClaimUsers,
    records: LastRecords,
    volumes: Vec<String>,
    /// The groups of aggregated APIs. Their objects are not in the store.
    aggregated: HashSet<String>,
}

fn cannot_pack(error: std::io::Error) -> Error {
    Error::Invalid(format!("cannot compress the objects: {error}"))
}

fn built_in<'a>(served: &'a DiscoveryResult, group: &str, plural: &str) -> Result<&'a DiscoveredResource, Error> {
    served.find(group, plural).ok_or_else(|| Error::Invalid(format!("the server does not serve {plural}")))
}

pub async fn list_objects(client: &Client, namespace: &str, now: Timestamp) -> Result<ListedObjects, Error> {
    let served = discover(client).await?;
    let mut lister = ObjectLister {
        client,
        namespace,
        revision: None,
        deadline: Instant::now() + LISTING_LIMIT,
        writer: ObjectsWriter::new().map_err(cannot_pack)?,
        saved: HashSet::new(),
        resources: BTreeSet::new(),
        unlisted: BTreeSet::new(),
        users: ClaimUsers::default(),
        records: LastRecords::default(),
        volumes: Vec::new(),
        aggregated: HashSet::new(),
    };
    lister.add(built_in(&served, "", "namespaces")?, "", ObjectScope::Name(namespace)).await?;
    lister.add(built_in(&served, "apiregistration.k8s.io", "apiservices")?, "", ObjectScope::All).await?;

    // If the objects reach their limit, ConfigMaps and custom resources are the first to be left out.
    let mut resources: Vec<_> = served.resources.iter().filter(|it| selection::is_saved_resource(it)).collect();
    resources.retain(|resource| !lister.aggregated.contains(&resource.group));
    let is_custom = |it: &DiscoveredResource| it.group.contains('.') && !it.group.ends_with(".k8s.io");
    resources.sort_by_key(|it| (is_custom(it), it.plural == "configmaps", it.plural == "secrets"));
    for resource in resources {
        lister.add_resource(resource).await?;
    }

    let volumes = built_in(&served, "", "persistentvolumes")?;
    for name in std::mem::take(&mut lister.volumes) {
        lister.add(volumes, "", ObjectScope::Name(&name)).await?;
    }
    let definitions = built_in(&served, "apiextensions.k8s.io", "customresourcedefinitions")?;
    for name in std::mem::take(&mut lister.resources) {
        lister.add(definitions, "", ObjectScope::Name(&name)).await?;
    }

    let unlisted = Vec::from_iter(lister.unlisted);
    let packed = lister.writer.finish(now, lister.revision.unwrap_or(0), unlisted.clone()).map_err(cannot_pack)?;
    Ok(ListedObjects { packed, users: lister.users, unlisted })
}

impl ObjectLister<'_> {
    async fn add_resource(&mut self, resource: &DiscoveredResource) -> Result<(), Error> {
        if !resource.namespaced {
            let scope = if selection::is_shared_resource(resource) { ObjectScope::All } else { ObjectScope::Installed };
            return self.add(resource, "", scope).await;
        }

        if resource.group.is_empty() && HELM_DRIVERS.contains(&resource.plural.as_str()) {
            self.add(resource, self.namespace, ObjectScope::Labels(helm::CURRENT_RECORDS)).await?;
            let records = std::mem::take(&mut self.records);
            for record in records.chosen(&mut self.users) {
                self.save(resource, record)?;
            }
            self.add(resource, self.namespace, ObjectScope::Labels(helm::NOT_RECORDS)).await?;
        } else {
            self.add(resource, self.namespace, ObjectScope::All).await?;
        }
        self.add(resource, SYSTEM, ObjectScope::Installed).await
    }

    /// Without the resources of the core group and the workloads, the objects would be of no use. Others may be missing.
    async fn add(
        &mut self,
        resource: &DiscoveredResource,
        namespace: &str,
        scope: ObjectScope<'_>,
    ) -> Result<(), Error> {
        match self.add_pages(resource, namespace, scope).await {
            Err(error) if ["", "apps"].contains(&resource.group.as_str()) => return Err(error),
            // Its definition has just been deleted.
            Err(Error::Client(error)) if is_not_found(&error) => {}
            Err(_) => drop(self.unlisted.insert(full_name(resource))),
            Ok(()) => {}
        }
        Ok(())
    }

    async fn add_pages(
        &mut self,
        resource: &DiscoveredResource,
        namespace: &str,
        scope: ObjectScope<'_>,
    ) -> Result<(), Error> {
        let limit = if LARGE.contains(&resource.plural.as_str()) { PAGE_OF_LARGE } else { PAGE };
        let all = ListParams::default().limit(limit);
        let parameters = match scope {
            ObjectScope::All => all,
            ObjectScope::Labels(selector) => all.labels(selector),
            ObjectScope::Installed => all.labels(helm::INSTALLED_BY_HELM),
            ObjectScope::Name(name) => all.fields(&format!("metadata.name={name}")),
        };

        let (mut next, mut pages) = self.first_page(&resource.path(namespace), parameters).await?;
        while let Some(mut page) = next {
            let api_version = page["apiVersion"].take();
            for mut object in page["items"].as_array_mut().map(std::mem::take).unwrap_or_default() {
                object["apiVersion"] = api_version.clone();
                object["kind"] = resource.kind.as_str().into();
                self.take(resource, scope, object)?;
            }
            next = self.next_page(&mut pages).await?;
        }
        Ok(())
    }

    /// Also returns the pages that follow.
    async fn first_page(&mut self, path: &str, parameters: ListParams) -> Result<(Option<Value>, Pages), Error> {
        if let Some(revision) = self.revision {
            let exact = parameters.clone().at(&revision.to_string()).matching(VersionMatch::Exact);
            let mut pages = client::pages(self.client, path, exact, Detail::Whole);
            match self.next_page(&mut pages).await {
                // A very busy store has forgotten the revision. Slightly later objects are better than none.
                Err(Error::Client(kube::Error::Api(status))) if status.code == 410 => {}
                page => return Ok((page?, pages)),
            }
        }
        let mut pages = client::pages(self.client, path, parameters, Detail::Whole);
        let page = self.next_page(&mut pages).await?;
        self.revision = self.revision.or_else(|| page.as_ref()?.resource_version().parse().ok());
        Ok((page, pages))
    }

    async fn next_page(&self, pages: &mut Pages) -> Result<Option<Value>, Error> {
        let answer = timeout_at(self.deadline.min(Instant::now() + REQUEST_LIMIT), pages.try_next()).await;
        Ok(answer.map_err(|_| Error::Invalid("the API server has not listed them in time".to_owned()))??)
    }

    fn take(&mut self, resource: &DiscoveredResource, scope: ObjectScope<'_>, object: Value) -> Result<(), Error> {
        match scope {
            ObjectScope::Labels(helm::CURRENT_RECORDS) => {
                self.records.offer(object);
                return Ok(());
            }
            ObjectScope::Installed if selection::annotation(&object, helm::RELEASE_NAMESPACE) != self.namespace => {
                return Ok(());
            }
            ObjectScope::Installed => {}
            _ => self.users.note(&object),
        }

        match full_name(resource).as_str() {
            "persistentvolumeclaims" => self.volumes.extend(object["spec"]["volumeName"].as_str().map(str::to_owned)),
            "apiservices.apiregistration.k8s.io" if object["spec"]["service"].is_object() => {
                self.aggregated.insert(object.str_at("spec/group").to_owned());
            }
            _ => {}
        }
        if selection::is_saved(&object) { self.save(resource, &object) } else { Ok(()) }
    }

    fn save(&mut self, resource: &DiscoveredResource, object: &Value) -> Result<(), Error> {
        if !self.saved.insert(object.uid().to_owned()) {
            return Ok(());
        }
        if !self.writer.add(&resource.plural, object).map_err(cannot_pack)? {
            self.unlisted.insert(full_name(resource));
        } else if resource.group.contains('.') {
            self.resources.insert(full_name(resource));
        }
        Ok(())
    }
}
